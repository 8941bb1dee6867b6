package hosttest_test

import (
	"bytes"
	"net"
	"strconv"
	"sync"

	"github.com/nats-io/nats-server/v2/server"
)

// gate is a client's connection to a NATS server in this process. It holds back the client's requests, from the one
// with the number holdAt on, until it is opened. It works below the library, which therefore needs no hook.
type gate struct {
	net.Conn
	server     *server.Server
	holdAt     int    // counted from 1; 0 holds nothing
	reached    func() // called for each request that is held
	losesInfos bool   // drop the requests for the cluster map, once the gate has closed

	mu       sync.Mutex
	partial  []byte // the start of a command
	requests int
	held     []byte
	isOpen   bool
}

// InProcessConn implements [nats.InProcessConnProvider].
func (g *gate) InProcessConn() (_ net.Conn, err error) {
	g.Conn, err = g.server.InProcessConn()
	return g, err
}

func (g *gate) Write(p []byte) (int, error) {
	g.mu.Lock()
	defer g.mu.Unlock()

	var passed []byte
	g.partial = append(g.partial, p...)
	for {
		command, subject := nextCommand(g.partial)
		if command == nil {
			break
		}
		g.partial = g.partial[len(command):]

		if subject != nil {
			g.requests++
		}
		isGated := subject != nil && g.holdAt > 0 && g.requests >= g.holdAt
		if isGated && !g.isOpen {
			g.reached()
		}
		switch {
		case isGated && g.losesInfos && bytes.Contains(subject, []byte("info")):
		case isGated && !g.isOpen:
			g.held = append(g.held, command...)
		default:
			passed = append(passed, command...)
		}
	}
	return len(p), g.send(passed)
}

// open sends the requests that were held, and lets all further ones pass.
func (g *gate) open() {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.isOpen = true
	_ = g.send(g.held) // the client may have given up
	g.held = nil
}

// sent returns the number of requests so far.
func (g *gate) sent() int {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.requests
}

func (g *gate) send(p []byte) (err error) {
	if len(p) > 0 {
		_, err = g.Conn.Write(p)
	}
	return err
}

// nextCommand returns the first command of the NATS protocol in text, or nil if it is incomplete. subject is nil unless
// the command publishes a message.
func nextCommand(text []byte) (command, subject []byte) {
	const end = "\r\n"
	line, _, complete := bytes.Cut(text, []byte(end))
	if !complete {
		return nil, nil
	}

	size := len(line) + len(end)
	if words := bytes.Fields(line); string(words[0]) == "PUB" || string(words[0]) == "HPUB" {
		payload, _ := strconv.Atoi(string(words[len(words)-1]))
		size += payload + len(end)
		subject = words[1]
	}
	if size > len(text) {
		return nil, nil
	}
	return text[:size], subject
}
