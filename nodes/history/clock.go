package history

// ClockReading relates a node's expiry clock to the wall clocks of its cluster, from one moment until the next reading.
// The expiry clock never goes back, but may step forward. The wall clocks may jump either way. Package timeline takes
// and interprets readings. All fields are in milliseconds.
type ClockReading struct {
	Time    int64 `json:"time"`              // on the expiry clock
	Skipped int64 `json:"skipped,omitempty"` // the step of that clock just before, or the time since the last process
	Offset  int64 `json:"offset,omitempty"`  // how far that clock is ahead of the wall clocks

	Run    int64 `json:"run"`              // identifies the process; the remaining fields count from its start
	Uptime int64 `json:"uptime,omitempty"` // including sleep
	Slept  int64 `json:"slept,omitempty"`  // how long the machine has slept
	Shift  int64 `json:"shift,omitempty"`  // the sum of all jumps of the wall clocks
}
