package usertime

import (
	"os"
	"os/exec"
	"regexp"
	"runtime"
	"strconv"
	"strings"
	"time"
	_ "time/tzdata" // container images and Windows have no zone files
)

// unknownZone stands for a local zone that could not be found. It prints times in UTC.
var unknownZone = time.FixedZone("UTC", 0)

// SetLocal sets [time.Local] to the user's zone. Without it, Go silently uses UTC on Android, and wherever it finds no
// zone. It does nothing on Windows. Call it before starting goroutines.
func SetLocal() {
	if runtime.GOOS == "windows" {
		return
	}
	zone := system{os.LookupEnv, os.ReadFile, androidZone}.zone()

	// Overwrite the zone that time.Local points to, and not the pointer. A timer that nats-server starts in an init
	// function reads the pointer concurrently, but not the zone.
	_ = time.Local.String() // package time loads its own zone on first use, which must not come later
	*time.Local = *zone
	// unknownZone is recognized by its address, and its content has just been copied to time.Local.
	if zone == unknownZone {
		unknownZone = time.Local
	}
}

// system holds the sources of the local zone.
type system struct {
	lookupEnv   func(name string) (string, bool)
	readFile    func(path string) ([]byte, error)
	androidZone func() string
}

// zone returns the local zone from the first source that names one.
func (s system) zone() *time.Location {
	if name, set := s.lookupEnv("TZ"); set {
		return s.load(strings.TrimPrefix(name, ":"))
	}
	if name := s.androidZone(); name != "" {
		return s.load(name)
	}
	return s.load("/etc/localtime")
}

// load returns the zone with a name, an absolute path or a fixed offset.
func (s system) load(name string) *time.Location {
	if zone, ok := parseFixed(name); ok {
		return zone
	}
	if !strings.HasPrefix(name, "/") {
		return orUnknown(time.LoadLocation(name))
	}
	data, err := s.readFile(name)
	if err != nil {
		return unknownZone
	}
	return orUnknown(time.LoadLocationFromTZData("Local", data))
}

// posixFixed matches a value of TZ without daylight saving time, such as UTC0, IST-5:30 or <-03>3.
var posixFixed = regexp.MustCompile(`^([A-Za-z]{3,}|<[-+A-Za-z0-9]{3,}>)([-+]?)([01]?\d|2[0-4])(?::([0-5]\d))?$`)

func parseFixed(text string) (zone *time.Location, ok bool) {
	match := posixFixed.FindStringSubmatch(text)
	if match == nil {
		return nil, false
	}

	hours, _ := strconv.Atoi(match[3])
	minutes, _ := strconv.Atoi(match[4])
	offset := hours*3600 + minutes*60
	if match[2] != "-" { // POSIX counts westward
		offset = -offset
	}
	return time.FixedZone(strings.Trim(match[1], "<>"), offset), true
}

func orUnknown(zone *time.Location, err error) *time.Location {
	if err != nil {
		return unknownZone
	}
	return zone
}

// androidZone returns the zone in Android's settings, or "" on another system. A build for Linux may run there too.
func androidZone() string {
	const getprop = "/system/bin/getprop"
	if _, err := os.Stat(getprop); err != nil {
		return ""
	}
	name, err := exec.Command(getprop, "persist.sys.timezone").Output()
	if err != nil {
		return ""
	}
	return strings.TrimSpace(string(name))
}
