package lua

import (
	"bytes"
	"crypto/sha1" // Redis identifies scripts by their SHA-1
	"encoding/hex"
	"errors"
	"fmt"
	"math"
	"strings"

	glua "github.com/yuin/gopher-lua"
	"github.com/yuin/gopher-lua/parse"
)

// Script is a compiled script. It is safe for concurrent use.
type Script struct {
	SHA      string // identifies the script in EVALSHA
	Text     []byte
	ReadOnly bool // its shebang has the flag no-writes
	code     *glua.FunctionProto
}

// replyError is an error with Redis's exact wording.
type replyError string

func (e replyError) Error() string { return string(e) }

// MaxText is the maximum length of a script in bytes.
const MaxText = 256 << 10

// Name returns the SHA-1 of text in hexadecimal.
func Name(text []byte) string {
	sum := sha1.Sum(text)
	return hex.EncodeToString(sum[:])
}

// Compile compiles a script. It retains text, which the caller must not modify. Errors are worded for Redis clients.
func Compile(text []byte) (*Script, error) {
	if len(text) > MaxText {
		return nil, fmt.Errorf("a script is at most %d bytes long, this one %d", MaxText, len(text))
	}

	s := &Script{SHA: Name(text), Text: text}
	if bytes.HasPrefix(text, []byte("#!")) {
		line, _, _ := bytes.Cut(text, []byte("\n"))
		if err := s.parseShebang(string(line[2:])); err != nil {
			return nil, err
		}
		text = text[len(line):] // keep the newline, to preserve line numbers
	}

	var err error
	s.code, err = compile(string(text), chunkName, math.MaxInt)
	if err != nil {
		return nil, replyError("Error compiling script (new function): " + err.Error())
	}
	return s, nil
}

// chunkName is the name of a script in error messages.
const chunkName = "user_script"

// parseShebang parses a first line such as "#!lua flags=no-writes".
func (s *Script) parseShebang(line string) error {
	words := strings.Fields(line)
	if len(words) == 0 || words[0] != "lua" {
		engine, _, _ := strings.Cut(line, " ")
		return replyError("Unexpected engine in script shebang: #!" + engine)
	}
	for _, word := range words[1:] {
		flags, ok := strings.CutPrefix(word, "flags=")
		if !ok {
			return replyError("Unknown lua shebang option: " + word)
		}
		for flag := range strings.SplitSeq(flags, ",") {
			switch flag {
			case "no-writes":
				s.ReadOnly = true
			// These flags are accepted, and have no effect.
			case "", "allow-oom", "allow-stale", "no-cluster", "allow-cross-slot-keys":
			default:
				return replyError("Unexpected flag in script shebang: " + flag)
			}
		}
	}
	return nil
}

// compile parses a chunk of Lua, adapts it to gopher-lua (see [rewriter]), and compiles it. A running script can call
// compile too, and the timer that limits the script cannot interrupt the compiler. So compile refuses a chunk whose
// compilation would cost more than maxSteps Lua instructions.
func compile(text, name string, maxSteps int) (code *glua.FunctionProto, err error) {
	defer func() { // the rewriter and the compiler report some errors by a panic
		if r := recover(); r != nil {
			code = nil
			err = fmt.Errorf("%s: %v", name, r)
		}
	}()
	// Precompiled Lua begins with ESC.
	if strings.HasPrefix(text, "\x1b") {
		return nil, errors.New("bytecode is not loaded")
	}

	// "goto" is a keyword in gopher-lua, but Lua 5.1 lets a script use it as a name. If the text does not parse, try
	// again with every "goto" replaced by an alias. The alias contains the hash of the text, so it cannot clash with a
	// name in the text. The rewriter restores "goto" in string constants.
	chunk, err := parse.Parse(strings.NewReader(text), name)
	var r rewriter
	if err != nil && strings.Contains(text, "goto") {
		alias := "goto" + Name([]byte(text))[:16]
		if renamed, failed := parse.Parse(strings.NewReader(strings.ReplaceAll(text, "goto", alias)), name); failed == nil {
			chunk = renamed
			err = nil
			r.gotoAlias = alias
		}
	}

	if parseErr, ok := errors.AsType[*parse.Error](err); ok {
		if parseErr.Pos.Line == parse.EOF {
			return nil, fmt.Errorf("%s:%d: unexpected symbol near '<eof>'", name, 1+strings.Count(text, "\n"))
		}
		return nil, fmt.Errorf("%s:%d: unexpected symbol near '%s'", name, parseErr.Pos.Line, parseErr.Token)
	}
	if err != nil {
		return nil, err
	}

	chunk = r.chunk(chunk)
	// The compiler's searches take about n*n comparisons for n constants. 32 comparisons count as one instruction.
	if n := int64(r.constants); n*n/32 > int64(maxSteps) { // the compiler searches its constants linearly
		return nil, fmt.Errorf("%s: chunk has too many constants", name)
	}
	return glua.Compile(chunk, name)
}
