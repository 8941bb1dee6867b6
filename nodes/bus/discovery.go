package bus

import (
	"encoding/json"
	"fmt"
	"regexp"
	"strconv"
	"sync"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/micro"

	"dht/events"
)

// serviceName is the name of every node as a NATS micro service.
const serviceName = "dht"

// serveDiscovery implements the NATS micro discovery protocol, so that `nats micro ls`, `info` and `stats` show the
// nodes. It does not use micro.AddService, which replaces the connection's handlers, counts only requests to its own
// endpoints, and by default lets only one node answer.
func (s *Server) serveDiscovery() error {
	answers := map[micro.Verb]func(micro.ServiceIdentity, events.Info) any{
		micro.PingVerb: func(identity micro.ServiceIdentity, _ events.Info) any {
			return micro.Ping{ServiceIdentity: identity, Type: micro.PingResponseType}
		},
		micro.InfoVerb:  s.serviceInfo,
		micro.StatsVerb: s.serviceStats,
	}

	// Each verb has three subjects: for all services, for this service, and for this process.
	id := s.identity(s.node.Info()).ID
	for verb, answer := range answers {
		for _, target := range [][2]string{{"", ""}, {serviceName, ""}, {serviceName, id}} {
			subject, err := micro.ControlSubject(verb, target[0], target[1])
			if err != nil {
				return fmt.Errorf("subject of service %s: %w", serviceName, err)
			}
			if err := s.listen(subject, func(m *nats.Msg) {
				info := s.node.Info()
				s.respondJSON(m, answer(s.identity(info), info))
			}); err != nil {
				return err
			}
		}
	}
	return nil
}

func (s *Server) respondJSON(m *nats.Msg, answer any) {
	message, err := json.Marshal(answer)
	if err == nil {
		err = m.Respond(message)
	}
	s.logError("answer "+m.Subject, err)
}

// identity identifies this node and this process.
func (s *Server) identity(info events.Info) micro.ServiceIdentity {
	metadata := map[string]string{
		"node":    info.Node,
		"rule":    info.Rule,
		"cluster": info.Cluster.Name,
		"epoch":   strconv.FormatUint(info.Cluster.Epoch, 10),
		"map":     info.Map.String(),
		"build":   info.Build,
		"os":      info.OS,
	}
	for what, addr := range map[string]string{"tcp": info.Addresses.TCP, "http": info.Addresses.HTTP} {
		if addr != "" {
			metadata[what] = addr
		}
	}
	return micro.ServiceIdentity{Name: serviceName, ID: info.Node + "-" + info.ID.String(),
		Version: serviceVersion(info.Build), Metadata: metadata}
}

// releasePattern matches a semantic version at the start of a build's description, up to a space or the end. It
// captures "1.2.3" in "v1.2.3", and "1.2.3-rc.1" in "v1.2.3-rc.1 linux".
var releasePattern = regexp.MustCompile(`^v(\d+\.\d+\.\d+(?:[-+][0-9A-Za-z.+-]+)?)(?: |$)`)

// serviceVersion returns the version at the start of build. The protocol requires a semantic version even for an
// unreleased build.
func serviceVersion(build string) string {
	if found := releasePattern.FindStringSubmatch(build); found != nil {
		return found[1]
	}
	return "0.0.0-unreleased"
}

func (s *Server) serviceInfo(identity micro.ServiceIdentity, info events.Info) any {
	answer := micro.Info{ServiceIdentity: identity, Type: micro.InfoResponseType,
		Description: fmt.Sprintf("node %s of %s: %s", info.Node, info.Cluster.Name, info.Rule)}
	for _, op := range events.Ops() {
		answer.Endpoints = append(answer.Endpoints, micro.EndpointInfo{Name: string(op),
			Subject:  s.Subjects.Broadcast(op),
			Metadata: map[string]string{"to this node alone": s.Subjects.Node(info.Node, op)}})
	}
	// The "any" subjects are for clients that want a single reply. The nodes share them in a queue group; see any.go.
	for _, op := range s.anyOps() {
		answer.Endpoints = append(answer.Endpoints,
			micro.EndpointInfo{Name: anyEndpoint(op), Subject: s.Subjects.Any(op), QueueGroup: queueName})
	}
	return answer
}

// endpointData holds the statistics of an operation for which the protocol has no field.
type endpointData struct {
	Answers map[events.Status]int64 `json:"answers,omitempty"`
	P50     int64                   `json:"p50_us"`
	P99     int64                   `json:"p99_us"`
	Keys    *int                    `json:"keys,omitempty"`  // keys on the node; only for the keys endpoint
	Bytes   *int64                  `json:"bytes,omitempty"` // their size
}

// serviceStats answers the verb STATS. It covers only the operations for which a node keeps statistics.
func (s *Server) serviceStats(identity micro.ServiceIdentity, info events.Info) any {
	answer := micro.Stats{ServiceIdentity: identity, Type: micro.StatsResponseType, Started: info.Started}
	for _, op := range []events.Op{events.OpPut, events.OpGet, events.OpDelete, events.OpUpdate, events.OpKeys} {
		took := info.Took[op]
		e := &micro.EndpointStats{Name: string(op), Subject: s.Subjects.Broadcast(op),
			ProcessingTime: time.Duration(took.SumNS)}

		for status, n := range info.Requests[op] {
			e.NumRequests += int(n)
			if isFailure(status) {
				e.NumErrors += int(n)
			}
		}

		if n := took.Count(); n > 0 { // requests refused immediately are not timed
			e.AverageProcessingTime = time.Duration(took.SumNS / n)
		}

		data := endpointData{Answers: info.Requests[op], P50: took.Quantile(0.5).Microseconds(),
			P99: took.Quantile(0.99).Microseconds()}
		if op == events.OpKeys {
			data.Keys = &info.Keys
			data.Bytes = &info.Bytes
		}
		e.Data, _ = json.Marshal(data) // cannot fail
		answer.Endpoints = append(answer.Endpoints, e)
	}

	for _, op := range s.anyOps() {
		answer.Endpoints = append(answer.Endpoints, s.group.stats.endpoint(op, s.Subjects.Any(op)))
	}
	return answer
}

func anyEndpoint(op events.Op) string { return "any-" + string(op) }

// anyStats counts the messages that this node has received on the "any" subjects, as a member of their queue group. It
// is safe for concurrent use.
type anyStats struct {
	mu   sync.Mutex // guards byOp
	byOp map[events.Op]anyCounts
}

// anyCounts are the statistics of one operation.
type anyCounts struct {
	messages, failures int
	lastCode           events.Code // not the message, which may contain a key
	took               time.Duration
	answers            map[events.Status]int64
}

// record counts one message. failure is empty if all its entries have succeeded.
func (a *anyStats) record(op events.Op, answers []events.Answer, failure events.Code, took time.Duration) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.byOp == nil {
		a.byOp = map[events.Op]anyCounts{}
	}
	c := a.byOp[op]
	if c.answers == nil {
		c.answers = map[events.Status]int64{}
	}
	c.messages++
	c.took += took
	if failure != "" {
		c.failures++
		c.lastCode = failure
	}
	for i := range answers {
		c.answers[answers[i].Status]++
	}
	a.byOp[op] = c
}

// endpoint returns the statistics of op in the form of the discovery protocol.
func (a *anyStats) endpoint(op events.Op, subject string) *micro.EndpointStats {
	a.mu.Lock()
	defer a.mu.Unlock()
	c := a.byOp[op]
	data, _ := json.Marshal(map[string]any{"answers": c.answers}) // cannot fail
	return &micro.EndpointStats{Name: anyEndpoint(op), Subject: subject, QueueGroup: queueName, Data: data,
		NumRequests: c.messages, NumErrors: c.failures, LastError: string(c.lastCode),
		ProcessingTime: c.took, AverageProcessingTime: c.took / time.Duration(max(1, c.messages))}
}

// isFailure reports whether an answer counts as an error in the statistics.
func isFailure(s events.Status) bool {
	switch s {
	case events.StatusError, events.StatusCorrupt, events.StatusStaleMap, events.StatusBusy, events.StatusReadOnly:
		return true
	}
	return false
}
