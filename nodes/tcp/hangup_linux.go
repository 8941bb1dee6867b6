package tcp

import "golang.org/x/sys/unix"

// pollHangUp is the event by which poll reports that the other end has stopped sending.
const pollHangUp = unix.POLLRDHUP
