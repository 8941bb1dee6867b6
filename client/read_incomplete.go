package client

import (
	"bytes"
	"encoding/json"
	"fmt"
)

// IncompleteDump is the last line of a dump that failed. [Read] reports it as an error. Releases that do not know the
// line refuse it too, because it contains a boolean.
type IncompleteDump struct {
	Incomplete bool   `json:"dht_dump_incomplete"` // always true
	Error      string `json:"error"`
}

// checkingCompleteness wraps parse so that it recognizes an [IncompleteDump].
func checkingCompleteness(parse parser, o *ReadOptions) parser {
	return func(raw []byte) ([]Item, error) {
		var dump IncompleteDump
		if !bytes.Contains(raw, []byte(`"dht_dump_incomplete"`)) || json.Unmarshal(raw, &dump) != nil || !dump.Incomplete {
			return parse(raw)
		}
		if !o.AllowIncomplete {
			return nil, fmt.Errorf("the dump is incomplete (%s); --allow-incomplete accepts it", dump.Error)
		}
		o.warn("the dump is incomplete (%s)", dump.Error)
		return nil, nil
	}
}
