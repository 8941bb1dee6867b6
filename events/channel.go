package events

import "strings"

// Channel returns the subject of a Redis Pub/Sub channel, such as "dht.channel.news". Any name is allowed: bytes that
// are invalid in a subject, and dots that would leave an empty token, are percent-encoded.
func (s Subjects) Channel(name []byte) string {
	const hex = "0123456789ABCDEF"
	b := append(make([]byte, 0, len(s.prefix)+len(name)+16), s.prefix+channelToken...)

	// A subject cannot end with an empty token, and a lone % is no valid escape.
	if len(name) == 0 {
		return string(append(b, '%'))
	}

	for i, c := range name {
		// A dot is kept only where it separates two tokens: not at either end of the name, before another dot, or after
		// a dot that was kept.
		separates := i > 0 && b[len(b)-1] != '.' && i+1 < len(name) && name[i+1] != '.'
		strayDot := c == '.' && !separates
		if c <= ' ' || c >= 0x7f || c == '%' || c == '*' || c == '>' || strayDot {
			b = append(b, '%', hex[c>>4], hex[c&15])
		} else {
			b = append(b, c)
		}
	}

	return string(b)
}

const channelToken = ".channel."

// Channels matches the subjects of all channels.
func (s Subjects) Channels() string { return s.prefix + channelToken + ">" }

// ChannelOf is the inverse of [Subjects.Channel]. It leaves invalid escapes unchanged.
func (s Subjects) ChannelOf(subject string) []byte {
	text := strings.TrimPrefix(subject, s.prefix+channelToken)
	if text == "%" {
		return []byte{}
	}

	name := make([]byte, 0, len(text))
	for i := 0; i < len(text); i++ {
		if text[i] == '%' && i+2 < len(text) {
			high := unhex(text[i+1])
			low := unhex(text[i+2])
			if high < 16 && low < 16 {
				name = append(name, high<<4|low)
				i += 2
				continue
			}
		}
		name = append(name, text[i])
	}
	return name
}

// unhex returns the value of a hexadecimal digit, or 16 if c is not one.
func unhex(c byte) byte {
	switch {
	case '0' <= c && c <= '9':
		return c - '0'
	case 'A' <= c && c <= 'F':
		return c - 'A' + 10
	case 'a' <= c && c <= 'f':
		return c - 'a' + 10
	}
	return 16
}
