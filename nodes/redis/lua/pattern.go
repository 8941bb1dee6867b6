package lua

import (
	glua "github.com/yuin/gopher-lua"
)

// matcher matches Lua patterns by backtracking, with the semantics of Lua's string library. It charges its steps to the
// run's [budget], because some patterns take exponential time.
//
// In its methods, s is an offset in the text, and p is an offset in the pattern. Where a method also takes end, the
// pattern from p to end is a class. A class matches a single character: it is a literal, ".", an escape such as "%a",
// or a set in brackets.
type matcher struct {
	l         *glua.LState
	budget    *budget
	text      string
	pattern   string
	captures  [maxCaptures]capture
	n         int // number of captures
	depth     int // of the recursion in match
	remaining int // steps that were charged in advance, and are not used yet
}

// capture is a substring of the text. Its size is captureOpen until it is closed, and capturePosition for "()".
type capture struct{ from, size int }

const (
	maxCaptures     = 32
	maxMatchDepth   = 10_000
	captureOpen     = -1
	capturePosition = -2
)

func (m *machine) matcher(l *glua.LState, text, pattern string) *matcher {
	return &matcher{l: l, budget: &m.budget, text: text, pattern: pattern}
}

// step counts one step of matching. It checks the timer each time, because one step can be slow: it may scan a set in
// brackets, which can be as long as the pattern.
func (m *matcher) step() {
	m.budget.check(m.l)
	m.remaining--
	// Charge in advance for 1,000 steps of matching, four of which count as one instruction.
	if m.remaining < 0 {
		m.remaining = 1000
		m.budget.chargeSteps(m.l, m.remaining/4)
	}
}

// find returns the first match at or after the offset at, or -1, -1.
func (m *matcher) find(at int) (from, to int) {
	p := 0
	anchored := false
	if len(m.pattern) > 0 && m.pattern[0] == '^' {
		p = 1
		anchored = true
	}

	for ; at <= len(m.text); at++ {
		m.n = 0
		m.depth = 0
		to = m.match(at, p)
		if to >= 0 {
			return at, to
		}
		if anchored {
			break
		}
	}
	return -1, -1
}

// match matches the pattern from p against the text from s. It returns the end of the match, or -1. It is one
// function so that only quantifiers and captures recurse.
func (m *matcher) match(s, p int) int {
	m.depth++
	if m.depth > maxMatchDepth {
		m.l.RaiseError("pattern too complex")
	}
	defer func() { m.depth-- }()

	for p < len(m.pattern) {
		m.step()
		switch c := m.pattern[p]; {
		case c == '(' && p+1 < len(m.pattern) && m.pattern[p+1] == ')':
			return m.startCapture(s, p+2, capturePosition)
		case c == '(':
			return m.startCapture(s, p+1, captureOpen)
		case c == ')':
			return m.endCapture(s, p+1)
		case c == '$' && p+1 == len(m.pattern):
			if s == len(m.text) {
				return s
			}
			return -1
		case c == '%' && p+1 < len(m.pattern) && m.pattern[p+1] == 'b':
			s = m.matchBalance(s, p+2)
			if s < 0 {
				return -1
			}
			p += 4
			continue
		case c == '%' && p+1 < len(m.pattern) && m.pattern[p+1] == 'f':
			end := m.matchFrontier(s, p+2)
			if end < 0 {
				return -1
			}
			p = end
			continue
		case c == '%' && p+1 < len(m.pattern) && isDigit(m.pattern[p+1]):
			s = m.matchBackReference(s, m.pattern[p+1])
			if s < 0 {
				return -1
			}
			p += 2
			continue
		}

		// What remains is a class, perhaps with a quantifier.
		end := m.classEnd(p)
		suffix := byte(0)
		if end < len(m.pattern) {
			suffix = m.pattern[end]
		}
		switch suffix {
		case '?':
			if m.matchOne(s, p, end) {
				if to := m.match(s+1, end+1); to >= 0 {
					return to
				}
			}
			p = end + 1
		case '*':
			return m.matchGreedy(s, p, end, 0)
		case '+':
			return m.matchGreedy(s, p, end, 1)
		case '-':
			return m.matchLazy(s, p, end)
		default:
			if !m.matchOne(s, p, end) {
				return -1
			}
			s++
			p = end
		}
	}
	return s
}

// classEnd returns the end of the character class that begins at p.
func (m *matcher) classEnd(p int) int {
	c := m.pattern[p]
	p++
	switch c {
	case '%':
		if p == len(m.pattern) {
			m.l.RaiseError("%s", "malformed pattern (ends with '%')")
		}
		return p + 1
	case '[':
		if p < len(m.pattern) && m.pattern[p] == '^' {
			p++
		}
		// Look for the closing "]". The first character belongs to the set even if it is a "]", and so does any
		// character after a "%". At the end of the pattern the loop is entered once more, to raise the error.
		for first := true; first || p >= len(m.pattern) || m.pattern[p] != ']'; first = false {
			if p >= len(m.pattern) {
				m.l.RaiseError("malformed pattern (missing ']')")
			}
			p++
			if m.pattern[p-1] == '%' {
				p++
			}
		}
		return p + 1
	}
	return p
}

func (m *matcher) matchOne(s, p, end int) bool {
	if s >= len(m.text) {
		return false
	}
	c := m.text[s]
	switch m.pattern[p] {
	case '.':
		return true
	case '%':
		return inClass(c, m.pattern[p+1])
	case '[':
		return m.inSet(c, p, end-1)
	}
	return m.pattern[p] == c
}

// inSet reports whether c is in a set. p is the offset of the set's "[", and end is that of its "]".
func (m *matcher) inSet(c byte, p, end int) bool {
	// in is the result for a character that the set lists.
	in := true
	p++
	if m.pattern[p] == '^' {
		in = false
		p++
	}

	for ; p < end; p++ {
		switch {
		case m.pattern[p] == '%':
			p++
			if inClass(c, m.pattern[p]) {
				return in
			}
		case p+2 < end && m.pattern[p+1] == '-':
			if m.pattern[p] <= c && c <= m.pattern[p+2] {
				return in
			}
			p += 2
		case m.pattern[p] == c:
			return in
		}
	}
	return !in
}

// matchGreedy matches a class with * or +. It takes as many characters as possible, and gives them back one by one.
func (m *matcher) matchGreedy(s, p, end, minCount int) int {
	n := 0
	for m.matchOne(s+n, p, end) {
		m.step()
		n++
	}
	for ; n >= minCount; n-- {
		if to := m.match(s+n, end+1); to >= 0 {
			return to
		}
	}
	return -1
}

// matchLazy matches a class with -. It takes as few characters as possible.
func (m *matcher) matchLazy(s, p, end int) int {
	for {
		if to := m.match(s, end+1); to >= 0 {
			return to
		}
		if !m.matchOne(s, p, end) {
			return -1
		}
		s++
	}
}

// startCapture opens a capture and matches the rest of the pattern. If the rest does not match, it removes the capture.
func (m *matcher) startCapture(s, p, kind int) int {
	if m.n == maxCaptures {
		m.l.RaiseError("too many captures")
	}
	m.captures[m.n] = capture{s, kind}
	m.n++
	to := m.match(s, p)
	if to < 0 {
		m.n--
	}
	return to
}

// endCapture closes the innermost open capture and matches the rest of the pattern. If the rest does not match, it
// reopens the capture.
func (m *matcher) endCapture(s, p int) int {
	i := m.n - 1
	for i >= 0 && m.captures[i].size != captureOpen {
		i--
	}
	if i < 0 {
		m.l.RaiseError("invalid pattern capture")
	}
	m.captures[i].size = s - m.captures[i].from
	to := m.match(s, p)
	if to < 0 {
		m.captures[i].size = captureOpen
	}
	return to
}

// matchBalance matches %bxy: the text from an x to its matching y, with nesting, as %b() matches "(a(b)c)". p is the
// offset of x. It returns the end of the match in the text, or -1.
func (m *matcher) matchBalance(s, p int) int {
	if p+1 >= len(m.pattern) {
		m.l.RaiseError("unbalanced pattern")
	}
	begin := m.pattern[p]
	end := m.pattern[p+1]
	if s >= len(m.text) || m.text[s] != begin {
		return -1
	}

	for open := 1; s+1 < len(m.text); {
		m.step()
		s++
		if m.text[s] == end {
			open--
			if open == 0 {
				return s + 1
			}
		} else if m.text[s] == begin {
			open++
		}
	}
	return -1
}

// matchFrontier matches %f[set], and returns its end in the pattern, or -1.
func (m *matcher) matchFrontier(s, p int) int {
	if p >= len(m.pattern) || m.pattern[p] != '[' {
		m.l.RaiseError("%s", "missing '[' after '%f' in pattern")
	}
	end := m.classEnd(p)
	var before, here byte
	if s > 0 {
		before = m.text[s-1]
	}
	if s < len(m.text) {
		here = m.text[s]
	}
	// The frontier is where the text enters the set. Both ends of the text count as NUL.
	if m.inSet(before, p, end-1) || !m.inSet(here, p, end-1) {
		return -1
	}
	return end
}

// matchBackReference matches %1 to %9.
func (m *matcher) matchBackReference(s int, digit byte) int {
	i := int(digit) - '1'
	if i < 0 || i >= m.n || m.captures[i].size == captureOpen {
		m.l.RaiseError("invalid capture index")
	}
	c := m.captures[i]
	// A position capture has a negative size, and matches the empty string.
	if size := max(0, c.size); len(m.text)-s >= size && m.text[s:s+size] == m.text[c.from:c.from+size] {
		return s + size
	}
	return -1
}

// value returns capture i, or the whole match from..to if the pattern has no captures.
func (m *matcher) value(i, from, to int) glua.LValue {
	if i >= m.n {
		if i != 0 {
			m.l.RaiseError("invalid capture index")
		}
		return glua.LString(m.text[from:to])
	}
	switch c := m.captures[i]; c.size {
	case captureOpen:
		m.l.RaiseError("unfinished capture")
		return glua.LNil
	case capturePosition:
		return glua.LNumber(c.from + 1)
	default:
		return glua.LString(m.text[c.from : c.from+c.size])
	}
}

// push pushes all captures. If there are none and whole is true, it pushes the whole match.
func (m *matcher) push(l *glua.LState, from, to int, whole bool) int {
	n := m.n
	if n == 0 && whole {
		n = 1
	}
	for i := range n {
		l.Push(m.value(i, from, to))
	}
	return n
}

func isDigit(c byte) bool { return '0' <= c && c <= '9' }

// inClass reports whether c is in a class such as %a. Any other class character matches only itself.
func inClass(c, class byte) bool {
	// The bit 0x20 is set in a lower-case ASCII letter, and clear in an upper-case one.
	lower := c | 0x20
	letter := 'a' <= lower && lower <= 'z'
	var is bool
	switch class | 0x20 {
	case 'a':
		is = letter
	case 'c':
		is = c < ' ' || c == 127
	case 'd':
		is = isDigit(c)
	case 'l':
		is = 'a' <= c && c <= 'z'
	case 'p':
		is = '!' <= c && c <= '~' && !letter && !isDigit(c)
	case 's':
		is = c == ' ' || ('\t' <= c && c <= '\r')
	case 'u':
		is = 'A' <= c && c <= 'Z'
	case 'w':
		is = letter || isDigit(c)
	case 'x':
		is = isDigit(c) || ('a' <= lower && lower <= 'f')
	case 'z':
		is = c == 0
	default:
		return class == c
	}

	// An upper-case class, such as %A, is the complement.
	if class&0x20 == 0 {
		return !is
	}
	return is
}
