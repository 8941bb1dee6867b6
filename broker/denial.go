package broker

import (
	"regexp"
	"strconv"
	"strings"
)

// Denial is a publish or a subscription that a client's permissions do not allow.
type Denial struct {
	User, Nkey string // the login, of which one is set
	Address    string // host:port
	Client     string // the version, language and name that the client has sent, separated by colons
	Subject    string
	Subscribe  bool // rather than to publish
}

// violation matches the format string with which the server logs a denial. That is its only report of one. The client's
// own text is quoted there, so it cannot pose as another user.
var violation = regexp.MustCompile(`^(\S+) - [cw]id:\d+(?: - ("(?:[^"\\]|\\.)*"))? - "[^"/]*/(user|nkey):([^"]*)" - ` +
	`(Publish|Subscription) Violation - Subject (.*)$`)

// parseDenial parses the arguments of [logger.Errorf]. It reports false for any other error than a denial.
func parseDenial(format string, args []any) (d Denial, ok bool) {
	if !strings.Contains(format, " Violation - ") {
		return d, false
	}
	match := violation.FindStringSubmatch(format)
	if match == nil {
		return d, false
	}

	d.Address = match[1]
	d.Client, _ = strconv.Unquote(match[2]) // empty if the client has sent none
	if match[3] == "nkey" {
		d.Nkey = match[4]
	} else {
		d.User = match[4]
	}

	// The subject of a publish is an argument, and that of a subscription is part of the format.
	d.Subscribe = match[5] == "Subscription"
	if d.Subscribe {
		quoted, _ := strconv.QuotedPrefix(match[6])
		d.Subject, _ = strconv.Unquote(quoted)
	} else if len(args) == 1 {
		subject, _ := args[0].([]byte)
		d.Subject = string(subject)
	}
	return d, d.Subject != ""
}
