package tcp

import (
	"strings"

	"dht/nodes/access"
	"dht/nodes/tcp/resp"
)

func clientCommands() []command {
	return []command{container("CLIENT", "2.4.0",
		command{name: "CACHING", arity: 3, barrier: true, reply: replyCaching, since: "6.0.0",
			help: "(YES|NO)\nSay whether the client keeps what the next command reads."},
		command{name: "GETNAME", arity: 2, reply: replyGetName, since: "2.6.9",
			help: "\nReturn the name of the current connection."},
		command{name: "GETREDIR", arity: 2, reply: replyGetRedir, since: "6.0.0",
			help: "\nReturn the client ID we are redirecting to when tracking is enabled."},
		command{name: "ID", arity: 2, reply: replyID, since: "5.0.0",
			help: "\nReturn the ID of the current connection."},
		command{name: "INFO", arity: 2, reply: replyClientInfo, since: "6.2.0",
			help: "\nReturn information about the current client connection."},
		command{name: "KILL", arity: -3, reply: replyKill, quiet: true, role: access.Admin, since: "2.4.0",
			help: "ip:port|[ID client-id|TYPE type|USER username|ADDR ip:port|LADDR ip:port|SKIPME yes/no ...]\n" +
				"Close connections of clients of this node."},
		command{name: "LIST", arity: -2, reply: replyList, quiet: true, role: access.Monitor, since: "2.4.0",
			help: "[TYPE NORMAL|MASTER|REPLICA|PUBSUB] [ID client-id [client-id ...]]\n" +
				"Return information about client connections: of all, those of a type, or of some IDs."},
		command{name: "NO-EVICT", arity: 3, reply: replySwitch, quiet: true, since: "7.0.0",
			help: "(ON|OFF)\nAccepted: no client is evicted here."},
		command{name: "NO-TOUCH", arity: 3, reply: replySwitch, since: "7.2.0",
			help: "(ON|OFF)\nAccepted: no key is evicted here."},
		command{name: "REPLY", arity: 3, reply: replyReply, since: "3.2.0",
			help: "(ON|OFF|SKIP)\nControl the replies sent to the current connection."},
		command{name: "SETINFO", arity: 4, reply: replySetInfo, since: "7.2.0",
			help: "(LIB-NAME|LIB-VER) <value>\nSet what the client library says of itself."},
		command{name: "SETNAME", arity: 3, reply: replySetName, since: "2.6.9",
			help: "<name>\nAssign the name <name> to the current connection."},
		command{name: "TRACKING", arity: -3, barrier: true, reply: replyTracking, since: "6.0.0",
			help: "(ON|OFF) [PREFIX <prefix> ...] [BCAST] [OPTIN] [OPTOUT] [NOLOOP]\n" +
				"Tell the client when a key changes that it has read."},
		command{name: "TRACKINGINFO", arity: 2, reply: replyTrackingInfo, since: "6.2.0",
			help: "\nReport tracking status for the current connection."},
	)}
}

const errClientName replyError = "ERR Client names cannot contain spaces, newlines or special characters."

func isClientName(name string) bool {
	return len(name) <= 256 && strings.IndexFunc(name, func(r rune) bool { return r < '!' || r > '~' }) < 0
}

func replyGetName(s *session, _ *call) error {
	if s.name == "" {
		s.out.Null()
	} else {
		s.out.Text(s.name)
	}
	return nil
}

func replySetName(s *session, c *call) error {
	name := string(c.args[2])
	if !isClientName(name) {
		return errClientName
	}
	s.rename(name)
	return replyOK(s, c)
}

func (s *session) rename(name string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.name = name
}

func replySetInfo(s *session, c *call) error {
	what, text := strings.ToLower(string(c.args[2])), string(c.args[3])
	if what != "lib-name" && what != "lib-ver" {
		return replyError("ERR Unrecognized option '" + string(c.args[2]) + "'")
	}
	if !isClientName(text) {
		return replyError("ERR " + what + " cannot contain spaces, newlines or special characters.")
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if what == "lib-name" {
		s.library = text
	} else {
		s.libVersion = text
	}
	return replyOK(s, c)
}

func replyID(s *session, _ *call) error {
	s.out.Int(s.id)
	return nil
}

// replySwitch takes ON or OFF for what makes no difference here.
func replySwitch(s *session, c *call) error {
	if !resp.Is(c.args[2], "ON") && !resp.Is(c.args[2], "OFF") {
		return errSyntax
	}
	return replyOK(s, c)
}

// mute says which replies a client does not want.
type mute int

const (
	muteNone mute = iota
	muteAll
	muteNext // that of the next command
	muteThis // that of the command which is carried out now
)

// replyReply takes ON, OFF or SKIP: whoever does not read replies would take the
// next one for that of a later command.
func replyReply(s *session, c *call) error {
	was := s.mute
	switch strings.ToUpper(string(c.args[2])) {
	case "ON":
		s.unmute()
		return replyOK(s, c)
	case "OFF":
		was = muteAll
	case "SKIP":
		if was != muteAll {
			was = muteNext
		}
	default:
		return errSyntax
	}
	_ = s.flush() // what was answered before
	s.mute = was
	return nil
}

// unmute drops what was not wanted; replies are sent from now on.
func (s *session) unmute() {
	if s.mute != muteNone {
		s.out.Buf = s.out.Buf[:0]
	}
	s.mute = muteNone
}

// unmuted sends a reply in spite of CLIENT REPLY: to Redis the confirmation of a subscription is a message.
func unmuted(reply func(*session, *call) error) func(*session, *call) error {
	return func(s *session, c *call) error {
		was := s.mute
		s.unmute()
		err := reply(s, c)
		if was != muteNone {
			_ = s.flush()
		}
		s.mute = was
		return err
	}
}
