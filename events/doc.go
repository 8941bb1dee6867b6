// Package events defines the vocabulary that all other packages share: requests, answers, heartbeats and events with
// their encodings, NATS subjects, versions and error codes.
//
// A message is one or more entries. An entry is a line of JSON, its head, followed by the raw bytes of the value.
// [AppendRequests] and [DecodeRequests] encode and decode requests, [AppendAnswers] and [DecodeAnswers] answers. The
// format and every field are specified in docs/reference/messages.md.
//
// Errors wrap a [Code], which survives the trip over the network, so [errors.Is] works on both sides.
//
// The package opens no socket, starts no goroutine, and depends on neither NATS nor RESP.
package events
