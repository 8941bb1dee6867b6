package command

import (
	"slices"
	"strconv"
	"strings"

	"dht/events/collection"
)

// ScanOptions holds the arguments that follow the cursor of SCAN, HSCAN, SSCAN or ZSCAN.
type ScanOptions struct {
	Pattern []byte
	Count   int64
	Kind    collection.Kind // may be one that does not exist
	HasKind bool
}

// ParseScanOptions parses MATCH, COUNT and TYPE.
func ParseScanOptions(args [][]byte) (ScanOptions, error) {
	o := ScanOptions{Pattern: []byte("*"), Count: 10}
	for option := range slices.Chunk(args, 2) {
		if len(option) < 2 {
			return o, ErrSyntax
		}

		switch value := option[1]; strings.ToUpper(string(option[0])) {
		case "MATCH":
			o.Pattern = value
		case "COUNT":
			n, err := ParseInt(value)
			if err != nil {
				return o, err
			}
			if n < 1 {
				return o, ErrSyntax
			}
			o.Count = n
		case "TYPE":
			o.Kind = collection.Kind(strings.ToLower(string(value)))
			o.HasKind = true
		default:
			return o, ErrSyntax
		}
	}
	return o, nil
}

// ParseCursor parses a number like C's strtoul, which Redis uses: a sign is allowed, and "" is 0.
func ParseCursor(arg []byte) (uint64, error) {
	if len(arg) == 0 {
		return 0, nil
	}

	digits := strings.TrimLeft(string(arg), "+-")
	n, err := strconv.ParseUint(digits, 10, 64)
	if err != nil || len(arg)-len(digits) > 1 {
		return 0, Error("ERR invalid cursor")
	}

	if arg[0] == '-' {
		n = -n
	}
	return n, nil
}
