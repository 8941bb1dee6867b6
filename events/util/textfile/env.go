package textfile

import (
	"errors"
	"fmt"
	"regexp"
	"strings"
)

// EnvAssignment matches the start of a line that sets a variable. Its groups are the shell keyword and the name.
var EnvAssignment = regexp.MustCompile(`^((?:export|readonly|declare|typeset)\s+(?:-[-girx]+\s+)*)?([\pL\pN_./-]+)\s*=`)

// malformed matches a line that seems meant as an assignment: it has an =, or looks like "name: value".
var malformed = regexp.MustCompile(`=|^\S+:\s`)

// ErrOpenQuote reports that a .env file ends within a quoted value.
var ErrOpenQuote = errors.New("the quote is not closed")

// ErrBackslash reports an unquoted value that shells and dotenv libraries read differently.
var ErrBackslash = errors.New("a backslash outside quotes may be an escape or part of the value: " +
	"write the literal value in single quotes")

// ErrMarkInLine reports a byte order mark within a line. It may begin a second file, whose first line would be lost.
var ErrMarkInLine = errors.New("the line has a byte order mark (U+FEFF), as where two files were joined: " +
	"put a line break before it, or remove it")

const byteOrderMark = "\ufeff"

// EnvLine is a line of a .env file that is neither blank nor a comment.
type EnvLine struct {
	Number      int
	Name, Value string // Name is empty for a line that sets nothing; Value is then its text

	// References has the start and end in Value of each $NAME and ${…} that a shell would expand. Of $(COMMAND),
	// and of braces that are nested or not closed, only the first two bytes are included.
	References [][]int
}

// ParseEnv parses a .env file: lines NAME=VALUE, optionally after "export" or "declare -x" and before a "# comment".
//
// A value in single quotes is literal. In double quotes \n, \r, \t, \", \\, \$ and \` are escapes. Quoted values may
// span lines. A quote inside a quoted value may be escaped as in a shell, or as in python-dotenv: 'it\'s'. Other
// quoting is an error. Variables are not expanded. After an error, the last line returned is the one that caused it.
// The error does not quote that line, which may hold a password.
func ParseEnv(text string) (lines []EnvLine, err error) {
	rest := strings.ReplaceAll(text, "\r\n", "\n")

	for number := 1; rest != ""; number++ {
		rest = strings.TrimLeft(rest, " \t"+byteOrderMark)
		line, next, _ := strings.Cut(rest, "\n")
		l := EnvLine{Number: number, Value: strings.TrimSpace(line)}
		var parts []string
		if strings.Contains(line, "=") { // the pattern is slow to fail
			parts = EnvAssignment.FindStringSubmatch(line)
		}

		switch {
		case parts == nil && strings.Contains(line, byteOrderMark):
			err = ErrMarkInLine
		case l.Value == "", l.Value[0] == '#':
			rest = next
			continue
		case parts != nil:
			l.Name = parts[2]
			// parts[1] is a keyword such as export, which shows that the line is meant for a shell. The parser then
			// also rejects values that a shell would read differently, such as a"b"c.
			var value envValue
			value, next, err = parseValue(rest[len(parts[0]):], parts[1] != "")
			l.Value, l.References = value.text, value.references
			// A quoted value may span several lines.
			number += strings.Count(strings.TrimSuffix(rest[:len(rest)-len(next)], "\n"), "\n")
		case malformed.MatchString(l.Value):
			err = errors.New("the line is not NAME=VALUE")
			// Name any character that only looks like an ASCII one, since it may be the cause.
			if meant := FirstMeant(line); meant != "" {
				err = fmt.Errorf("%w: %s", err, meant)
			}
		}

		lines = append(lines, l)
		rest = next
		if err != nil {
			break
		}
	}
	return lines, err
}
