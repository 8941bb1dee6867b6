package events

import "strings"

// condition defines how an error code appears in each interface. One table keeps the interfaces from disagreeing.
type condition struct {
	code   Code
	words  string // the error message
	status Status // of a node's answer; [StatusError] where the condition has no status of its own
	exit   int    // of the command line
	http   int    // of the web UI and the HTTP API
	resp   string // the error prefix in the Redis protocol
}

// Exit statuses of the command line.
const (
	exitFailure     = 1
	exitUsage       = 2
	exitNotFound    = 3
	exitRefused     = 4
	exitUnreachable = 5
	exitInterrupted = 130
)

// HTTP statuses, defined here to avoid importing net/http.
const (
	httpBadRequest     = 400
	httpNotFound       = 404
	httpConflict       = 409
	httpTooLarge       = 413
	httpInternal       = 500
	httpUnavailable    = 503
	httpGatewayTimeout = 504
)

// conditions has one row for each error code. In the Redis protocol, ERR is the generic prefix, and TRYAGAIN makes
// clients wait and retry.
var conditions = [...]condition{
	{ErrNotFound, "key not found", StatusError, exitNotFound, httpNotFound, "NOTFOUND"},
	{ErrRefused, "refused", StatusError, exitRefused, httpConflict, "REFUSED"},
	{ErrSuperseded, "a newer version exists", StatusSuperseded, exitRefused, httpConflict, "SUPERSEDED"},
	{ErrOwnerOffline, "owner offline", StatusError, exitUnreachable, httpUnavailable, "OWNEROFFLINE"},
	{ErrUnknown, "outcome unknown", StatusError, exitUnreachable, httpGatewayTimeout, "UNKNOWN"},
	{ErrUnreachable, "no answer", StatusError, exitUnreachable, httpUnavailable, "UNREACHABLE"},
	{ErrCorrupt, "corrupt", StatusCorrupt, exitFailure, httpInternal, "CORRUPT"},
	{ErrBadRequest, "bad request", StatusError, exitUsage, httpBadRequest, "ERR"},
	{ErrTooLarge, "too large", StatusError, exitFailure, httpTooLarge, "TOOLARGE"},
	{ErrClockAhead, "clock ahead of the node's", StatusError, exitRefused, httpConflict, "CLOCKAHEAD"},
	{ErrLate, "too late", StatusError, exitRefused, httpConflict, "LATE"},
	{ErrStaleMap, "another cluster map is in force", StatusStaleMap, exitRefused, httpConflict, "STALEMAP"},
	{ErrBusy, "busy", StatusBusy, exitRefused, httpUnavailable, "TRYAGAIN"},
	{ErrReadOnly, "node is read-only: its disk takes no writes", StatusReadOnly, exitRefused, httpUnavailable, "READONLY"},
	{ErrStopped, "node has stopped writing", StatusError, exitFailure, httpUnavailable, "STOPPED"},
	{ErrNameTaken, "name already taken", StatusError, exitFailure, httpInternal, "NAMETAKEN"},
	{ErrWrongFolder, "wrong data directory", StatusError, exitFailure, httpInternal, "WRONGFOLDER"},
	{ErrWrongCluster, "wrong cluster", StatusError, exitRefused, httpInternal, "WRONGCLUSTER"},
	{ErrLocked, "already in use", StatusError, exitFailure, httpInternal, "LOCKED"},
	{ErrNotNumber, "not a number", StatusError, exitFailure, httpConflict, "ERR"},
	{ErrConfig, "config", StatusError, exitFailure, httpInternal, "CONFIG"},
	{ErrUsage, "usage", StatusError, exitUsage, httpBadRequest, "USAGE"},
	{ErrInterrupted, "interrupted", StatusError, exitInterrupted, httpInternal, "INTERRUPTED"},
	{ErrInternal, "internal", StatusError, exitFailure, httpInternal, "ERR"},
}

// condition looks c up in the table. An unknown code, as sent by a newer release, gets defaults.
func (c Code) condition() condition {
	for i := range conditions {
		if conditions[i].code == c {
			return conditions[i]
		}
	}
	return condition{c, string(c), StatusError, exitFailure, httpInternal,
		strings.ToUpper(strings.ReplaceAll(string(c), "-", ""))}
}

// Error returns the message for c.
func (c Code) Error() string { return c.condition().words }

// Status returns the status of an answer that fails with c.
func (c Code) Status() Status { return c.condition().status }

// ExitStatus returns the exit status of a command that fails with c.
func (c Code) ExitStatus() int { return c.condition().exit }

// HTTPStatus returns the HTTP status code for c.
func (c Code) HTTPStatus() int { return c.condition().http }

// RESPWord returns the error prefix for c in the Redis protocol.
func (c Code) RESPWord() string { return c.condition().resp }

// Code returns the error code that s implies. It is empty on success, and for [StatusError], where [Answer.Code] has
// the code.
func (s Status) Code() Code {
	for i := range conditions {
		if c := &conditions[i]; c.status == s && s != StatusError {
			return c.code
		}
	}
	return ""
}
