package importer

import (
	"errors"
	"fmt"
	"regexp"
	"strings"

	"dht/events/textfile"
)

// sectionPattern matches the header of a section in an INI file. Its group is the name.
const sectionPattern = `^\[\s*([^\[\]]*[^\[\]\s])\s*\]\s*(?:[;#].*)?$`

// iniParser parses INI files. They have no standard, so it refuses the lines that common parsers read differently.
type iniParser struct {
	options                          *Options
	header, setting, quoted, comment *regexp.Regexp

	entries []textfile.EnvLine
	seen    map[string]bool
	section string   // with its trailing slash
	indent  int      // of the last setting; -1 if no line can continue it
	more    []string // the lines that continue it
	warned  bool     // of a comment after a value
}

// parseINI parses an INI file. Its results are like those of [textfile.ParseEnv], with names such as section/name.
func (o *Options) parseINI(text string) ([]textfile.EnvLine, error) {
	p := iniParser{
		options: o,
		header:  regexp.MustCompile(sectionPattern),
		setting: regexp.MustCompile(`^([^=]*[^=\s])\s*=(.*)$`),
		quoted:  regexp.MustCompile(`^(?:"([^"]*)"|'([^']*)')\s*(?:[;#].*)?$`),
		comment: regexp.MustCompile(`\s(;|#(\s|$))`),
		seen:    map[string]bool{},
		indent:  -1,
	}
	for i, line := range strings.Split(text, "\n") {
		if err := p.addLine(i+1, strings.TrimPrefix(line, byteOrderMark)); err != nil {
			return append(p.entries, textfile.EnvLine{Number: i + 1}), err
		}
	}
	p.endSetting()
	return p.entries, nil
}

func (p *iniParser) addLine(number int, line string) error {
	indent := len(line) - len(strings.TrimLeft(line, " \t"))
	line = strings.TrimSpace(line)
	if line == "" || line[0] == ';' || line[0] == '#' {
		return nil
	}
	name, value, isSetting := p.cutSetting(line)
	header := p.header.FindStringSubmatch(line)
	if p.indent >= 0 && indent > p.indent && header == nil {
		if isSetting && len(p.more) == 0 && p.entries[len(p.entries)-1].Value != "" {
			return errors.New("this line may be a setting, or continue the previous value: indent both lines equally, " +
				"or begin that value on a line of its own")
		}
		p.more = append(p.more, line)
		return nil
	}
	p.endSetting()
	switch {
	case header != nil:
		p.section = header[1] + "/"
	case line[0] == '[':
		return fmt.Errorf("%s is not the header of an INI section: write [name], or pass --format toml", line)
	case isSetting:
		p.indent = indent
		return p.addSetting(number, name, value)
	case textfile.FirstMeant(line) != "":
		return errors.New(textfile.FirstMeant(line))
	default:
		p.entries = append(p.entries, textfile.EnvLine{Number: number, Value: line})
	}
	return nil
}

// cutSetting splits "name = value" or "name: value".
func (p *iniParser) cutSetting(line string) (name, value string, found bool) {
	name, value, found = strings.Cut(line, ": ")
	if found && name != "" && !strings.Contains(name, "=") {
		return strings.TrimSpace(name), " " + value, true
	}
	if parts := p.setting.FindStringSubmatch(line); parts != nil {
		return strings.TrimSpace(parts[1]), parts[2], true
	}
	name, found = strings.CutSuffix(line, ":")
	return name, "", found && name != ""
}

func (p *iniParser) addSetting(number int, name, text string) error {
	key := p.section + name
	if p.section != "" && !p.options.Flatten {
		return fmt.Errorf("%q is in a section; --flatten stores it under the key %q", name, key)
	}
	if p.seen[key] {
		return fmt.Errorf("%q appears twice", key)
	}
	p.seen[key] = true
	value, err := p.value(number, text)
	p.entries = append(p.entries, textfile.EnvLine{Number: number, Name: key, Value: value})
	return err
}

// value returns the value in the text after "name =", without its quotes or a comment.
func (p *iniParser) value(number int, text string) (string, error) {
	value := strings.TrimSpace(text)
	if parts := p.quoted.FindStringSubmatch(value); parts != nil {
		return parts[1] + parts[2], nil
	}
	if at := p.comment.FindStringIndex(text); at != nil {
		value = strings.TrimSpace(text[:at[0]])
		if !p.warned {
			p.options.warn("read the end of line %d as a comment; quote a value that contains ; or # after a space", number)
		}
		p.warned = true
	}
	if value == "" {
		return "", nil
	}
	switch meant := textfile.Meant([]rune(value)[0]); {
	case meant != "":
		return "", errors.New(meant)
	case value[0] == '"', value[0] == '\'':
		return "", errors.New("the quote is not closed, or text follows it: put the whole value in the other kind of quotes")
	case strings.Contains(value, " #"), strings.Contains(value, "\t#"):
		return "", errors.New("# may begin a comment or be part of the value: quote the value, or put a space after #")
	case strings.Index(value, `\`) == len(value)-1 && !strings.HasSuffix(value, `:\`):
		return "", errors.New(`\ may continue the line or be part of the value: join the lines, or quote the value`)
	}
	return value, nil
}

// endSetting appends the continuation lines to the last value.
func (p *iniParser) endSetting() {
	if len(p.more) > 0 {
		last := &p.entries[len(p.entries)-1]
		last.Value = strings.TrimPrefix(last.Value+"\n"+strings.Join(p.more, "\n"), "\n")
	}
	p.more = nil
	p.indent = -1
}
