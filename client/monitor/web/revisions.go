package web

import (
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strconv"

	"dht/client"
	"dht/events"
	"dht/nodes/access"
)

// maxRevisions limits the revisions in one response. Even with values of the largest size, they then take at most half
// of requestMemory, which all requests share.
const maxRevisions = 50

// KeyHistory is the JSON form of a [client.History]. Times are in Unix milliseconds. Silent lists the owners whose
// history is missing or incomplete.
type KeyHistory struct {
	Since     int64      `json:"since"`
	More      bool       `json:"more"`
	Silent    []Silent   `json:"silent,omitempty"`
	Revisions []Revision `json:"revisions"` // must be last; see sendHistory
}

// Revision is the JSON form of a [client.Revision]: one value that a key has had, or its deletion.
type Revision struct {
	Time        int64          `json:"time"`
	Version     events.Version `json:"version"`
	Value       []byte         `json:"value64,omitempty"`
	Expires     int64          `json:"expires,omitempty"`
	Before      bool           `json:"before,omitempty"`
	Deleted     bool           `json:"deleted,omitempty"`
	Unconfirmed bool           `json:"unconfirmed,omitempty"`
	Author      events.Author  `json:"author,omitempty"`
	Login       string         `json:"login,omitempty"` // for this and the next field, see [events.Author.Columns]
	Operation   string         `json:"operation,omitempty"`
}

// keyHistory responds with the revisions of a key, which only an admin may read. It must check the user's role itself,
// because s.Client sends its requests with the rights of the node.
func (s *site) keyHistory(w http.ResponseWriter, r *http.Request, key []byte) {
	if r.Method != http.MethodGet && r.Method != http.MethodHead {
		wrongMethod(w, "GET, HEAD")
		return
	}
	if err := userOf(r).Require(access.Admin, "history"); err != nil {
		forbid(w, err)
		return
	}

	values, err := query(r, "key64", "limit")
	limit, _ := strconv.Atoi(cmp.Or(values.Get("limit"), "20")) // 0 if malformed
	if limit < 1 || limit > maxRevisions {
		err = fmt.Errorf("%w: limit must be from 1 to %d", events.ErrBadRequest, maxRevisions)
	}
	// The sizes are not known yet, so acquire memory for the largest values.
	if err == nil {
		err = s.work.take(r.Context(), int64(limit)*readCost)
	}
	if err != nil {
		fail(w, err)
		return
	}
	defer s.work.Release(int64(limit) * readCost)

	if h, err := s.Client.History(r.Context(), key, limit); err != nil {
		fail(w, err)
	} else {
		sendHistory(w, r, h)
	}
}

// silentNodes converts errors by node name to a list that is sorted by name.
func silentNodes(errs map[string]error) (nodes []Silent) {
	for _, node := range slices.Sorted(maps.Keys(errs)) {
		nodes = append(nodes, Silent{node, Failure{errs[node].Error(), events.CodeOf(errs[node])}})
	}
	return nodes
}

// sendHistory encodes one revision at a time, so that the response needs little memory beyond the values.
func sendHistory(w http.ResponseWriter, r *http.Request, h client.History) {
	head := KeyHistory{Since: h.Since.UnixMilli(), More: h.More, Revisions: []Revision{}}
	head.Silent = slices.Concat(silentNodes(h.Missing), silentNodes(h.Truncated))

	// Encode the history without revisions, and leave off the brackets that close their list and the object.
	const end = "]}"
	w.Header().Set("Content-Type", "application/json")
	text, _ := json.Marshal(head) // these types always encode
	send(w, r, text[:len(text)-len(end)])

	for i, v := range h.Revisions {
		if i > 0 {
			send(w, r, []byte(","))
		}
		login, operation := v.Author.Columns()
		text, _ = json.Marshal(Revision{v.Time.UnixMilli(), v.Version, v.Value, v.Expires, v.Before, v.Deleted,
			v.Unconfirmed, v.Author, login, operation})
		send(w, r, text)
	}
	send(w, r, []byte(end+"\n"))
}
