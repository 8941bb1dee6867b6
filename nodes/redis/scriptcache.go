package redis

import (
	"bytes"
	"strings"
	"sync"
	"time"

	"dht/nodes/redis/command"
	"dht/nodes/redis/lua"
	"dht/nodes/tcp"
)

// scripts is the script cache and the interpreter pool. It is safe for concurrent use.
type scripts struct {
	machines *lua.Machines

	mu    sync.Mutex // guards the fields below
	cache map[string]*cachedScript
	size  int // total bytes of source
	uses  int // logical clock for LRU eviction
}

type cachedScript struct {
	*lua.Script
	used   int    // value of scripts.uses at the last use
	loaded bool   // by SCRIPT LOAD on this node
	loader string // the user who loaded it, if that user is limited to some keys and is the only one
}

// evictedBefore reports whether k is evicted before other. shares is how much of the cache each loader uses. The first
// of these rules that tells the two apart decides:
//
//   - A script from SCRIPT LOAD goes after any other script.
//   - The script whose loader has the larger share goes first.
//   - The least recently used script goes first.
func (k *cachedScript) evictedBefore(other *cachedScript, shares map[string]int) bool {
	switch {
	case k.loaded != other.loaded:
		return other.loaded
	case k.loader != other.loader && shares[k.loader] != shares[other.loader]:
		return shares[k.loader] > shares[other.loader]
	}
	return k.used < other.used
}

// Limits of the script cache. Eviction is LRU, with two exceptions. Scripts from SCRIPT LOAD go last, because a client
// that uses EVAL has the source and one that uses EVALSHA may not. Among those scripts, the user who has loaded the
// most loses one first, so that a user limited to some keys cannot evict the scripts of others.
const (
	maxScripts     = 1000
	maxScriptBytes = 4 << 20
)

func newScripts(timeout time.Duration) *scripts {
	return &scripts{machines: lua.NewMachines(timeout), cache: map[string]*cachedScript{}}
}

// find returns the cached script with the given SHA-1, or nil.
func (s *scripts) find(sha string) *lua.Script {
	s.mu.Lock()
	defer s.mu.Unlock()
	known := s.cache[sha]
	if known == nil {
		return nil
	}
	s.uses++
	known.used = s.uses
	return known.Script
}

// compile compiles and caches a script. loaded is true for SCRIPT LOAD; see [cachedScript] for loader.
func (s *scripts) compile(text []byte, loaded bool, loader string) (code *lua.Script, err error) {
	code = s.find(lua.Name(text))
	if code != nil && !loaded {
		return code, nil
	}

	if code == nil {
		if code, err = lua.Compile(bytes.Clone(text)); err != nil {
			return nil, command.Error("ERR " + err.Error())
		}
	}

	s.mu.Lock()
	defer s.mu.Unlock()
	known := s.cache[code.SHA]
	if known == nil {
		s.uses++
		known = &cachedScript{Script: code, used: s.uses}
		s.cache[code.SHA] = known
		s.size += len(code.Text)
	}

	// A script that several users have loaded belongs to none of them.
	if loaded && !known.loaded {
		known.loaded = true
		known.loader = loader
	} else if loaded && known.loader != loader {
		known.loader = ""
	}

	for len(s.cache) > maxScripts || s.size > maxScriptBytes {
		s.evict()
	}
	return code, nil
}

// evict removes one script. mu must be held.
func (s *scripts) evict() {
	// A script counts as at least maxScriptBytes/maxScripts bytes. A user who fills the cache with many short scripts
	// thus has a large share too.
	shares := map[string]int{}
	for _, known := range s.cache {
		if known.loaded {
			shares[known.loader] += max(len(known.Text), maxScriptBytes/maxScripts)
		}
	}

	var oldest *cachedScript
	for _, known := range s.cache {
		if oldest == nil || known.evictedBefore(oldest, shares) {
			oldest = known
		}
	}

	delete(s.cache, oldest.SHA)
	s.size -= len(oldest.Text)
}

func (s *scripts) flush() {
	s.mu.Lock()
	defer s.mu.Unlock()
	clear(s.cache)
	s.size = 0
}

// handleScriptOp serves [tcp.OpScript]. It returns the script's source, or nil. An empty sha flushes the cache.
func (s *scripts) handleScriptOp(sha []byte) []byte {
	if len(sha) == 0 {
		s.flush()
	} else if known := s.find(string(sha)); known != nil {
		return known.Text
	}
	return nil
}

// findScript returns the script with the given SHA-1 from the cache or from another node, or nil. A client may have
// loaded it through any node. A name without the 40 digits of a SHA-1 is not worth a request.
func (s *Server) findScript(name []byte) *lua.Script {
	sha := strings.ToLower(string(name))
	if known := s.scripts.find(sha); known != nil || len(sha) != 40 {
		return known
	}

	text := s.broadcastScriptOp([]byte(sha))
	if text == nil {
		return nil
	}
	code, _ := s.scripts.compile(text, false, "")
	return code
}

// scriptWait is how long to wait for the next node's response once one has answered. Giving up too early does little
// harm: the client gets NOSCRIPT, and then sends the source.
const scriptWait = 250 * time.Millisecond

// broadcastScriptOp sends [tcp.OpScript] to the other live nodes, and waits for the script or for all responses. An
// empty sha makes them flush their caches.
func (s *Server) broadcastScriptOp(sha []byte) (text []byte) {
	texts, n := s.pool.Broadcast(tcp.OpScript, sha)
	var timeout <-chan time.Time
	for range n {
		select {
		case text := <-texts:
			if len(text) > 0 && lua.Name(text) == string(sha) {
				return text
			}
		case <-timeout:
			return nil
		}
		timeout = time.After(scriptWait)
	}
	return nil
}
