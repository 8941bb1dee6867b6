package usertime

import (
	"os"
	"os/exec"
	"runtime"
	"strings"
	"time"
	_ "time/tzdata" // container images and Windows have no zone files
)

// unknownZone stands for a local zone that could not be found. It prints times in UTC.
var unknownZone = time.FixedZone("UTC", 0)

// SetLocal sets [time.Local] to the user's zone. Go alone silently uses UTC on Android, and wherever it finds no zone.
// Call it before starting goroutines.
func SetLocal() {
	if runtime.GOOS != "windows" {
		time.Local = system{os.LookupEnv, os.ReadFile, androidZone}.zone()
	}
}

// system holds the sources of the local zone.
type system struct {
	lookupEnv   func(name string) (string, bool)
	readFile    func(path string) ([]byte, error)
	androidZone func() string
}

func (s system) zone() *time.Location {
	if name, set := s.lookupEnv("TZ"); set {
		return s.load(strings.TrimPrefix(name, ":"))
	}
	if name := s.androidZone(); name != "" {
		return s.load(name)
	}
	return s.load("/etc/localtime")
}

// load returns the zone with a name or an absolute path.
func (s system) load(name string) *time.Location {
	if !strings.HasPrefix(name, "/") {
		return orUnknown(time.LoadLocation(name))
	}
	data, err := s.readFile(name)
	if err != nil {
		return unknownZone
	}
	return orUnknown(time.LoadLocationFromTZData("Local", data))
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
