package settings

// Management verbs about settings; see [events.EncodeVerb].
const (
	// VerbRead has no body. The answer is a [Saved].
	VerbRead = "read-settings"
	// VerbChange has [Entries] as its body. The node combines them with its own, and passes them on before it answers
	// with [Spread].
	VerbChange = "change-settings"
	// VerbExchange has all [Entries] of the sender as its body. The node combines them with its own, and answers with
	// [Exchanged].
	VerbExchange = "exchange-settings"
	// VerbOffer has some [Entries] as its body, or none. The node combines them with its own, and answers with
	// [Offered].
	VerbOffer = "offer-settings"
)

// Spread is the answer to [VerbChange].
type Spread struct {
	Missed []string `json:"missed,omitempty"` // the nodes that have not confirmed the change
}

// Exchanged is the answer to [VerbExchange].
type Exchanged struct {
	Newer    Entries `json:"newer,omitempty"`     // what the sender lacks
	CaughtUp bool    `json:"caught_up,omitempty"` // the node has caught up with its peers since it started
}

// Offered is the answer to [VerbOffer].
type Offered struct {
	Digest   string `json:"digest"`              // of the node's settings, after combining
	CaughtUp bool   `json:"caught_up,omitempty"` // as in [Exchanged]
}
