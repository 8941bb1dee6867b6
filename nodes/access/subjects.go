package access

import (
	"dht/events"
)

// Inbox is the prefix of the subjects to which answers for a user go. One that everybody shares would let each
// read the answers to others.
func Inbox(user string) string { return "_INBOX." + user }

// Subjects are what a user may publish and subscribe to on the bus. Nobody but nodes hears what is asked, or answers.
func (u *User) Subjects(s events.Subjects) (publish, subscribe []string) {
	if u.Role == Node {
		return []string{">"}, []string{">"}
	}
	subscribe = []string{Inbox(u.Name) + ".>", s.Beats()}
	if len(u.Keys) == 0 && u.May(events.OpGet) == nil {
		subscribe = append(subscribe, s.Channels())
	}
	if len(u.Keys) == 0 && u.May(events.OpPut) == nil {
		publish = append(publish, s.Channels())
	}
	if len(u.Keys) > 0 { // keys stand in messages, where no server looks: nodes do, and see by the subject who asks
		s = s.Of(u.Name)
	}
	for _, op := range append(events.Ops(), events.OpApply) {
		if u.May(op) != nil {
			continue
		}
		publish = append(publish, s.Node("*", op))
		if op != events.OpApply {
			publish = append(publish, s.Broadcast(op))
		}
	}
	for _, op := range events.AnyOps() {
		if u.May(op) == nil {
			publish = append(publish, s.Any(op))
		}
	}
	if u.Role == Monitor || u.Role == Admin {
		publish = append(publish, "$SRV.>")
	}
	return publish, append(subscribe, s.Events())
}
