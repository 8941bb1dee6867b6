package delegate

import (
	"bytes"
	"encoding/json"
)

// Question is a message of [tcp.OpExecute] that changes no key; see [Delegator.Ask]. A node that does not know that
// form takes it for a transaction without commands, and hands it back.
type Question struct {
	Question json.RawMessage `json:"question,omitempty"`
}

// Ask sends a question about key, in JSON, to the node that would run a transaction on that key, and returns the
// answer. It reports false if that is this node, if no other one has answered, or once canceled is closed.
func (d *Delegator) Ask(key, question []byte, canceled <-chan struct{}) (answer []byte, ok bool) {
	if d.Pool == nil {
		return nil, false
	}

	// A node that has failed is not chosen again, if the failure was that of its connection.
	failed := ""
	for range 2 {
		target := d.Coordinator.Executor([][]byte{key})
		if target == "" || target == failed {
			break
		}

		message, _ := json.Marshal(Question{question}) // the question is valid
		reply, err := d.Pool.Execute(target, message, canceled)
		if err == nil {
			return bytes.CutPrefix(reply, []byte(replyPrefix))
		}
		failed = target
	}
	return nil, false
}

// Serve returns the reply to q, for which it calls answer. An error hands the question back.
func (q Question) Serve(answer func(question []byte) ([]byte, error)) ([]byte, error) {
	reply, err := answer(q.Question)
	return append([]byte(replyPrefix), reply...), err
}
