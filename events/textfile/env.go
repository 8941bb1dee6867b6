package textfile

import (
	"errors"
	"fmt"
	"regexp"
	"strings"
	"unicode"
	"unicode/utf8"
)

// EnvAssignment is a regular expression for the start of a line that sets a variable. Its group is the name.
const EnvAssignment = `^(?:export\s+)?([\pL\pN_./-]+)\s*=`

// ErrOpenQuote reports that a .env file ends within a quoted value.
var ErrOpenQuote = errors.New("the quote is not closed")

// EnvLine is a line of a .env file that is neither blank nor a comment.
type EnvLine struct {
	Number      int
	Name, Value string // Name is empty for a line that sets nothing; Value is then its text
}

// ParseEnv parses a .env file: lines NAME=VALUE, optionally after "export" and before a "# comment".
//
// A value in single quotes is literal. In double quotes \n, \r, \t, \", \\, \$ and \` are escapes. Quoted values may
// span lines. Variables are not expanded. After an error, the last line returned is the one that caused it.
func ParseEnv(text string) (lines []EnvLine, err error) {
	assignment, malformed := regexp.MustCompile(EnvAssignment), regexp.MustCompile(`=|^\S+:\s`)
	rest := strings.ReplaceAll(text, "\r\n", "\n")
	for number := 1; rest != ""; number++ {
		rest = strings.TrimLeft(rest, " \t\ufeff")
		line, next, _ := strings.Cut(rest, "\n")
		l, parts := EnvLine{Number: number, Value: strings.TrimSpace(line)}, assignment.FindStringSubmatch(line)
		switch {
		case l.Value == "", l.Value[0] == '#':
			rest = next
			continue
		case parts != nil:
			l.Name = parts[1]
			l.Value, next, err = envValue(rest[len(parts[0]):])
			number += strings.Count(strings.TrimSuffix(rest[:len(rest)-len(next)], "\n"), "\n")
		case malformed.MatchString(l.Value):
			err = fmt.Errorf("%q is not NAME=VALUE", l.Value)
			if meant := FirstMeant(line); meant != "" {
				err = fmt.Errorf("%w: %s", err, meant)
			}
		}
		if lines, rest = append(lines, l), next; err != nil {
			break
		}
	}
	return lines, err
}

// envValue parses the text after "NAME=". It returns the value and the lines that follow it.
func envValue(text string) (value, rest string, err error) {
	trimmed := strings.TrimLeft(text, " \t")
	first, _ := utf8.DecodeRuneInString(trimmed)
	if first == '"' || first == '\'' {
		return quotedEnvValue(trimmed)
	}
	if meant := Meant(first); meant != "" {
		return "", "", errors.New(meant)
	}
	line, rest, _ := strings.Cut(text, "\n")
	at := strings.Index(strings.ReplaceAll(line, "\t", " "), " #")
	if at < 0 {
		return strings.TrimSpace(line), rest, nil
	}
	value, comment := strings.TrimSpace(line[:at]), line[at+len(" #"):]
	// "COLOR = #fff" and "TITLE=Room #5" are unlikely to be comments.
	if c, _ := utf8.DecodeRuneInString(comment); unicode.IsDigit(c) || value == "" && unicode.IsLetter(c) {
		return "", "", errors.New("# may begin a comment or be part of the value: quote the value, or put a space after #")
	}
	return value, rest, nil
}

// quotedEnvValue is [envValue] for a text that begins with a quote.
func quotedEnvValue(text string) (value, rest string, err error) {
	quote, end := text[0], 1
	for ; end < len(text) && text[end] != quote; end++ {
		if quote == '"' && text[end] == '\\' {
			end++
		}
	}
	if end >= len(text) {
		return "", "", ErrOpenQuote
	}
	value = text[1:end]
	tail, rest, _ := strings.Cut(text[end+1:], "\n")
	switch after := strings.TrimSpace(tail); {
	case after == "" || after[0] == '#':
	case after[len(after)-1] == quote && !strings.Contains(value, "\n"): // the line has more quotes within the value
		value += string(quote) + tail[:strings.LastIndexByte(tail, quote)]
	default:
		return "", "", errors.New("the quote is not closed, or text follows it")
	}
	if quote == '\'' {
		return strings.ReplaceAll(value, `'\''`, "'"), rest, nil
	}
	escapes := strings.NewReplacer(`\n`, "\n", `\r`, "\r", `\t`, "\t", `\"`, `"`, `\\`, `\`, `\$`, "$", "\\`", "`")
	return escapes.Replace(value), rest, nil
}
