package textfile

import (
	"encoding/json"
	"errors"
	"regexp"
	"strconv"
	"strings"
	"unicode/utf8"
)

var (
	errTwoAssignments = errors.New("the line sets several variables: write one per line, or quote the whole value")
	errBackticks      = errors.New("backticks may be quotes or a command: put the value in single or double quotes")
)

var (
	pythonEscapes      = strings.NewReplacer(`\'`, "'", `\\`, `\`)
	doubleQuoteEscapes = strings.NewReplacer(`\n`, "\n", `\r`, "\r", `\t`, "\t", `\"`, `"`, `\\`, `\`, `\$`, "$",
		"\\`", "`", "\\\n", "")

	// extraEscapes are those of $'…' that [strconv.UnquoteChar] lacks. Replacing \\ by itself consumes both
	// backslashes, so that the second one in \\e is not taken for the start of \e.
	extraEscapes = strings.NewReplacer(`\\`, `\\`, `\"`, `"`, `\e`, "\x1b", `\E`, "\x1b")
)

// The .env format has no standard: shells and the dotenv libraries read quotes, backslashes and # differently. A value
// is accepted if its meaning is clear. Otherwise the error says how to write it, because a guess would silently store a
// wrong setting. These patterns recognize the doubtful cases, and the exceptions to those.
var (
	// A # that may not be meant as a comment: it begins the value, or it precedes a number at the end of a text.
	hashInValue = regexp.MustCompile(`^\s+#[\pL\d]|^[^#]*\pL\s+#\d+\s*$`) // "COLOR = #fff", "TITLE=Room #5"

	// A backslash that a shell or a .properties file reads as an escape: a\ b, a\:b, \u00e9, or one at the end.
	escape = regexp.MustCompile(`\\([ :=#!'"$&;]|u[[:xdigit:]]{4}|$)`)

	// The start of a Windows path, whose backslashes are literal: C:\, \\, .\, ..\ or %HOME%\.
	windowsPath = regexp.MustCompile(`^([A-Za-z]:|\\|\.\.?|%\w+%)\\`)

	// A second assignment after the value, as in "A=1 B=2" or "A=1; export B".
	twoAssignments = regexp.MustCompile(`^[^\s=]+\s+[A-Z_][A-Z\d_]*=|;\s*export\s`)

	// A looser test for a second assignment, which also matches " b=2". It is used only after a keyword such as
	// export, or after a closing quote.
	nextAssignment = regexp.MustCompile(`\s\w+=`)

	// A value in single quotes with one apostrophe between two letters: 'it's'.
	apostrophes = regexp.MustCompile(`^'[^']*\pL'\pL[^']*'$`)

	// One of [EnvLine.References]. It includes a doubled $, which is an escape only in some dialects.
	reference = regexp.MustCompile(`\$?\$\{[^{}$\\]*\}|\$[{(]|\$[A-Za-z_]\w*`)

	// Within double quotes, an escape is matched too, so that \$ begins no reference.
	escapeOrReference = regexp.MustCompile(`(?s)\\.|` + reference.String())
)

// envValue has the Value and References of an [EnvLine].
type envValue struct {
	text       string
	references [][]int
}

// withReferences returns the value of a text that has no escapes, and is not in single quotes.
func withReferences(text string) envValue {
	return envValue{text, reference.FindAllStringIndex(text, -1)}
}

// parseValue parses the text after "NAME=". It returns the value and the lines that follow it. shell is true after a
// keyword such as export.
func parseValue(text string, shell bool) (_ envValue, rest string, err error) {
	trimmed := strings.TrimLeft(text, " \t")
	switch first, _ := utf8.DecodeRuneInString(trimmed); {
	case first == '"', first == '\'', strings.HasPrefix(trimmed, "$'"):
		return parseQuoted(trimmed)
	case first == '`':
		return envValue{}, "", errBackticks
	case Meant(first) != "":
		// The value begins with a look-alike of an ASCII character, such as a curly quote. Meant returns the message.
		return envValue{}, "", errors.New(Meant(first))
	}

	// The value is not quoted. A # after white space begins a comment.
	line, rest, _ := strings.Cut(text, "\n")
	value := line
	if at := strings.Index(strings.ReplaceAll(line, "\t", " "), " #"); at >= 0 {
		value = line[:at]
	}
	value = strings.TrimSpace(value)

	switch {
	case strings.Contains(line, byteOrderMark):
		err = ErrMarkInLine
	case hashInValue.MatchString(line):
		err = errors.New("# may begin a comment or be part of the value: quote the value, or put a space after #")
	case json.Valid([]byte(value)):
		// Accept it: backslashes, quotes and = are no cause for doubt in JSON.
	case escape.MatchString(value) && !windowsPath.MatchString(value):
		err = ErrBackslash
	case twoAssignments.MatchString(value), shell && nextAssignment.MatchString(value):
		err = errTwoAssignments
	case shell && (strings.Count(value, `"`) > 1 || strings.Count(value, "'") > 1):
		err = errors.New("only part of the value is in quotes: quote all of it")
	}
	return withReferences(value), rest, err
}

// parseQuoted is parseValue for a text that begins with a quote. It tries three readings, and takes the first after
// which only white space or a comment remains on the line:
//
//   - the quoting of a shell; see [shellWord];
//   - that of python-dotenv, as in 'it\'s';
//   - the whole line without its outer quotes, for two common mistakes.
func parseQuoted(text string) (_ envValue, rest string, err error) {
	value, afterWord, shellErr := shellWord(text)
	if rest, ok := endOfLine(afterWord); shellErr == nil && ok {
		return value, rest, nil
	}

	body, afterBody, closed := cutQuoted(text, true /* escapes */)
	if rest, ok := endOfLine(afterBody); text[0] == '\'' && closed && ok { // as python-dotenv writes it
		return envValue{text: pythonEscapes.Replace(body)}, rest, nil
	}

	// No rule for quoting applies. Two common mistakes are still unambiguous: "{"a":1}" and 'it's'.
	line, rest, _ := strings.Cut(text, "\n")
	line = strings.TrimSpace(line)
	afterQuote, _, _ := strings.Cut(afterWord, "\n")
	switch {
	case shellErr != nil:
		return envValue{}, "", shellErr
	case isQuotedJSON(line) && line[0] == '"':
		return withReferences(line[1 : len(line)-1]), rest, nil
	case isQuotedJSON(line), apostrophes.MatchString(line):
		return envValue{text: line[1 : len(line)-1]}, rest, nil
	case strings.Contains(afterQuote, byteOrderMark):
		return envValue{}, "", ErrMarkInLine
	case nextAssignment.MatchString(afterQuote): // as in A="1" B="2"
		return envValue{}, "", errTwoAssignments
	}
	return envValue{}, "", errors.New("the quote is not closed, or text follows it")
}

// isQuotedJSON reports whether line, which begins with a quote, has a JSON object or array up to the same quote at its
// end.
func isQuotedJSON(line string) bool {
	isEnclosed := len(line) > 2 && line[len(line)-1] == line[0]
	return isEnclosed && (line[1] == '{' || line[1] == '[') && json.Valid([]byte(line[1:len(line)-1]))
}

// endOfLine returns the lines after the first. ok reports whether the first line is blank or a comment.
func endOfLine(text string) (rest string, ok bool) {
	line, rest, _ := strings.Cut(text, "\n")
	line = strings.TrimSpace(line)
	isComment := strings.HasPrefix(line, "#") && !strings.Contains(line, byteOrderMark)
	return rest, line == "" || isComment
}

// shellWord joins the adjacent quoted parts at the start of text, as a shell does. It stops between two parts with the
// same quote, because other formats write a literal quote in that way:
//
//	'it'\''s'   three parts, which are joined to it's
//	'it''s'     the value ends after the first part
func shellWord(text string) (_ envValue, after string, err error) {
	var word strings.Builder
	var references [][]int
	// last is the first byte of the previous part.
	for last := byte(0); text != "" && err == nil; {
		first := text[0]
		part := ""
		closed := true
		switch {
		case strings.HasPrefix(text, `\'`), strings.HasPrefix(text, `\!`):
			part = text[1:2]
			text = text[2:]
		case strings.HasPrefix(text, "$'"):
			part, text, closed = cutQuoted(text[1:], true)
			part, err = unescapeC(part)
		case first == '\'' && last != first:
			part, text, closed = cutQuoted(text, false)
		case first == '"' && last != first:
			part, text, closed = cutQuoted(text, true)
			references = append(references, quotedReferences(part, word.Len())...)
			part = doubleQuoteEscapes.Replace(part)
		default:
			return envValue{word.String(), references}, text, nil
		}

		if !closed {
			return envValue{}, "", ErrOpenQuote
		}
		word.WriteString(part)
		last = first
	}
	return envValue{word.String(), references}, text, err
}

// quotedReferences finds the references in the body of double quotes. It returns their positions in a value that has
// the body at offset, with its escapes decoded.
func quotedReferences(body string, offset int) (references [][]int) {
	for _, at := range escapeOrReference.FindAllStringIndex(body, -1) {
		if found := body[at[0]:at[1]]; found[0] == '$' {
			references = append(references, []int{offset + at[0], offset + at[1]})
		} else {
			offset -= len(found) - len(doubleQuoteEscapes.Replace(found))
		}
	}
	return references
}

// cutQuoted splits text at the quote that closes its first byte. With escapes, it skips the byte after a backslash.
func cutQuoted(text string, escapes bool) (body, after string, closed bool) {
	for i := 1; i < len(text); i++ {
		if text[i] == text[0] {
			return text[1:i], text[i+1:], true
		} else if escapes && text[i] == '\\' {
			i++
		}
	}
	return "", "", false
}

// unescapeC decodes the body of $'…', in which bash writes values that have control characters.
func unescapeC(text string) (string, error) {
	var value []byte
	for text = extraEscapes.Replace(text); text != ""; {
		r, multibyte, rest, err := strconv.UnquoteChar(text, '\'')
		text = rest
		switch {
		case err != nil:
			return "", errors.New("$'…' has an escape that is not supported: write the character itself")
		case multibyte:
			value = utf8.AppendRune(value, r)
		default:
			value = append(value, byte(r))
		}
	}
	return string(value), nil
}
