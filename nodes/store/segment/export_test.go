package segment

// Exports for the tests of the format.

// Reencode reads a line and writes it again.
func Reencode(raw []byte) ([]byte, error) {
	var l Line
	if err := Parse(raw, &l); err != nil {
		return nil, err
	}
	return l.AppendTo(nil), nil
}

// CRCTail is the length of what WithCRC appends.
const CRCTail = crcTail

// WithCRC completes a line by appending its checksum.
func WithCRC(body []byte) []byte {
	sum := checksum(body)
	return append(appendHex(append(body, crcName...), sum), '"', '}')
}

// ParseLine parses a line and discards the result.
func ParseLine(raw []byte) error {
	var l Line
	return Parse(raw, &l)
}
