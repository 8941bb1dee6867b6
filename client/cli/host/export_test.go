package host

import (
	"time"
)

// PollingEvery returns o with another interval between checks of the certificate and the users file.
func PollingEvery(d time.Duration, o Options) Options {
	o.pollEvery = d
	return o
}
