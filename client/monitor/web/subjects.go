package web

import (
	"fmt"
	"net/http"

	"dht/client/monitor"
	"dht/events"
)

// SubjectList is the result of a pattern, as dht monitor takes it.
type SubjectList struct {
	Pattern  string   `json:"pattern"`  // the default, if none was given
	Subjects []string `json:"subjects"` // of the requests and events that match
}

// subjects serves GET /v1/subjects. With it, the web UI filters its lines without a matcher of its own.
func (s *site) subjects(w http.ResponseWriter, r *http.Request) {
	values, err := query(r, "pattern")
	if err != nil {
		fail(w, err)
		return
	}
	filter, err := monitor.NewFilter(events.NewSubjects(s.Prefix), values.Get("pattern"))
	if err != nil {
		fail(w, err)
		return
	}
	if advice := filter.NeverMatches(); advice != "" {
		fail(w, fmt.Errorf("%w: pattern %q matches nothing. %s", events.ErrBadRequest, filter, advice))
		return
	}

	var nodes []string
	for _, n := range s.describeServer(nil).Cluster.Nodes {
		nodes = append(nodes, n.Name)
	}
	reply(w, http.StatusOK, SubjectList{filter.String(), filter.Matching(nodes)})
}
