// Package events defines the vocabulary that all other packages share: requests, answers, heartbeats and events with
// their encodings, NATS subjects, versions and error codes.
//
// A message is one or more entries. An entry is a line of JSON, its head, followed by the raw bytes of the value.
// [AppendRequests] and [DecodeRequests] encode and decode requests, [AppendAnswers] and [DecodeAnswers] answers. The
// format and every field are specified in docs/reference/messages.md. Read request.go and answer.go first, and then
// record.go and version.go. Terms such as owner, coordinator, ballot and intent are defined in
// docs/reference/glossary.md.
//
// Exported names and JSON fields are stable, so some keep older words: a calendar is the expiry clock, a date is its
// reading, and a beat is a heartbeat.
//
// Errors wrap a [Code], which survives the trip over the network, so [errors.Is] works on both sides.
//
// The package opens no socket, starts no goroutine, and depends on neither NATS nor RESP.
package events
