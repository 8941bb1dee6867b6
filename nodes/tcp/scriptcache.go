package tcp

import (
	"bytes"
	"strings"
	"sync"
	"time"

	"dht/events"
	"dht/nodes/redis/lua"
)

// scripts are those that clients have sent, and what runs them. Safe for concurrent use.
type scripts struct {
	machines *lua.Machines

	mu    sync.Mutex // guards what follows
	known map[string]*knownScript
	size  int // of their texts
	uses  int // so far
}

type knownScript struct {
	*lua.Script
	used   int    // the last time, as uses counts
	loaded bool   // by SCRIPT LOAD on this node
	loader string // the name of a user with some keys, if nobody else has loaded it
}

// evictedBefore reports whether k is evicted before other. shares is how much of the cache each loader uses.
func (k *knownScript) evictedBefore(other *knownScript, shares map[string]int) bool {
	switch {
	case k.loaded != other.loaded:
		return other.loaded
	case k.loader != other.loader && shares[k.loader] != shares[other.loader]:
		return shares[k.loader] > shares[other.loader]
	}
	return k.used < other.used
}

// Limits of the script cache. The least recently used script is evicted, but those of SCRIPT LOAD only when no others
// are left: a client that uses EVAL has the text at hand, and one that uses EVALSHA may not. Of those, the loader with
// the largest share loses one, so that a user with some keys cannot push out the scripts of the others.
const (
	maxScripts     = 1000
	maxScriptBytes = 4 << 20
)

func newScripts(within time.Duration) *scripts {
	return &scripts{machines: lua.NewMachines(within), known: map[string]*knownScript{}}
}

// find is the script of that SHA-1, or nil.
func (s *scripts) find(sha string) *lua.Script {
	s.mu.Lock()
	defer s.mu.Unlock()
	known := s.known[sha]
	if known == nil {
		return nil
	}
	s.uses++
	known.used = s.uses
	return known.Script
}

// compile returns the script of a text, and caches it. loaded is true for SCRIPT LOAD, see [knownScript] for loader.
func (s *scripts) compile(text []byte, loaded bool, loader string) (code *lua.Script, err error) {
	if code = s.find(lua.Name(text)); code != nil && !loaded {
		return code, nil
	}
	if code == nil {
		if code, err = lua.Compile(bytes.Clone(text)); err != nil {
			return nil, replyError("ERR " + err.Error())
		}
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	known := s.known[code.SHA]
	if known == nil {
		s.uses++
		known = &knownScript{Script: code, used: s.uses}
		s.known[code.SHA] = known
		s.size += len(code.Text)
	}
	if loaded && !known.loaded {
		known.loaded, known.loader = true, loader
	} else if loaded && known.loader != loader {
		known.loader = ""
	}
	for len(s.known) > maxScripts || s.size > maxScriptBytes {
		s.evict()
	}
	return code, nil
}

func (s *scripts) evict() {
	shares := map[string]int{}
	for _, known := range s.known {
		if known.loaded {
			shares[known.loader] += max(len(known.Text), maxScriptBytes/maxScripts)
		}
	}
	var oldest *knownScript
	for _, known := range s.known {
		if oldest == nil || known.evictedBefore(oldest, shares) {
			oldest = known
		}
	}
	delete(s.known, oldest.SHA)
	s.size -= len(oldest.Text)
}

func (s *scripts) flush() {
	s.mu.Lock()
	defer s.mu.Unlock()
	clear(s.known)
	s.size = 0
}

// opScript asks another node for the script of a SHA-1. Without one the node is to forget all scripts.
const opScript events.Op = "script"

// answer answers [opScript]: with nothing where the script is not known.
func (s *scripts) answer(sha []byte) []byte {
	if len(sha) == 0 {
		s.flush()
	} else if known := s.find(string(sha)); known != nil {
		return known.Text
	}
	return nil
}

// findScript is the script of that SHA-1, which this node or another one knows, or nil.
func (s *Server) findScript(name []byte) *lua.Script {
	sha := strings.ToLower(string(name))
	if known := s.scripts.find(sha); known != nil || len(sha) != 40 {
		return known
	}
	text := s.askForScripts([]byte(sha))
	if text == nil {
		return nil
	}
	code, _ := s.scripts.compile(text, false, "")
	return code
}

// scriptWait is how long the other nodes have to send a script after the first of them has answered. A client that
// gets NOSCRIPT because of that sends the text.
const scriptWait = 250 * time.Millisecond

// askForScripts sends [opScript] to the other nodes that are up, and waits for their answers, or for the script.
func (s *Server) askForScripts(sha []byte) (text []byte) {
	var asked []*peer
	for _, name := range s.others() {
		if p := s.peer(name); p.listens() && s.node.Members().Up(name, s.node.Clock.Now()) {
			asked = append(asked, p)
		}
	}
	texts := make(chan []byte, len(asked))
	for _, p := range asked {
		p.send(opScript, sha, 0, func(text []byte, _ error) { texts <- bytes.Clone(text) })
	}
	var giveUp <-chan time.Time
	for range asked {
		select {
		case text := <-texts:
			if len(text) > 0 && lua.Name(text) == string(sha) {
				return text
			}
		case <-giveUp:
			return nil
		}
		giveUp = time.After(scriptWait)
	}
	return nil
}
