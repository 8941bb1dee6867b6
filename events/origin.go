package events

// Origin identifies a node's store. It distinguishes the store that holds the node's keys from an empty one that was
// created by mistake, for example because a disk was not mounted.
//
// Nodes remember the newest version that each peer has reported; see [Beat.Newest]. A store that lacks that version is
// either a different one, or an older copy of the same one, such as a restored backup.
type Origin struct {
	// ID is given to a store that is created empty. It is zero for a store that is known to be the right one, and for
	// one that dates from before stores had IDs.
	ID Version `json:"id,omitzero"`
	// Missing is set if this store has replaced another. The versions up to it were in the other store.
	Missing Version `json:"missing,omitzero"`
	// RestoredUpTo is the newest version that the store held when other nodes showed it to be an older copy. Later
	// writes do not change it. RestoredAt precedes the writes made since the latest such detection.
	RestoredUpTo Version `json:"restored_up_to,omitzero"`
	RestoredAt   Version `json:"restored_at,omitzero"`
	// LostUpTo is the newest version that other nodes remember, and that the store lacked when it was accepted as an
	// older copy or a replacement. It does not make the store outdated once keys have several copies.
	LostUpTo Version `json:"lost_up_to,omitzero"`
	// Lacks is the newest version that other nodes remember, and that the store lacked when its node stopped
	// serving for that reason. The node waits while it exceeds Confirmed.
	Lacks Version `json:"lacks,omitzero"`
	// Confirmed is the version up to which an operator has accepted that the store may lack writes.
	Confirmed Version `json:"confirmed,omitzero"`
	// Peers has, for each other node, the ID of the store in which it first reported records.
	Peers map[string]Version `json:"peers,omitempty"`
}

// ConfirmLoss is the value of an [OpApply] request that tells a node that its missing data is lost for good.
const ConfirmLoss = "confirm-loss"
