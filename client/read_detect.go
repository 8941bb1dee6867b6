package client

import (
	"bufio"
	"bytes"
	"errors"
	"fmt"
	"io"
	"regexp"
	"strings"

	"dht/events/textfile"
)

// open returns the source for the text in r. The format is detected from the content, so that pipes work like files.
// With an error it returns the line that caused it.
func open(r *bufio.Reader, o *ReadOptions) (_ source, line int, err error) {
	switch firstLetter(r) {
	case '{', '[', 0:
		return &objects{in: r, line: 1, parse: o.parser(), streamEtcd: o.Key == ""}, 0, nil
	}
	t := &table{in: r, options: o}
	head, err := t.findColumns()
	if err != nil || t.rows != nil {
		return t, t.place(), err
	}
	syntax := syntaxOf(head)
	if syntax == otherSyntax {
		err := t.noColumns(head)
		return nil, t.place(), err
	}
	text, err := io.ReadAll(io.LimitReader(io.MultiReader(strings.NewReader(strings.Join(head, "")), r), maxObject+1))
	switch {
	case err != nil:
		return nil, 1, err
	case len(text) > maxObject:
		return nil, 1, fmt.Errorf("a YAML or .env file is at most %d MiB long", maxObject>>20)
	case syntax == envSyntax && o.Key != "":
		return nil, 1, errors.New("a .env file has no objects: leave out --key")
	}
	if line, err := textfile.CheckUTF8(text); err != nil {
		return nil, line, checkUTF8(text)
	}
	if syntax == envSyntax {
		return &envFile{text: string(text), options: o}, 0, nil
	}
	if !parsesAsYAML(text) { // a header such as "name: first,key,value" only looks like YAML
		t = &table{in: bufio.NewReaderSize(bytes.NewReader(text), readAhead), options: o, notYAML: true}
		if _, err := t.findColumns(); err == nil && t.rows != nil {
			return t, t.place(), nil
		}
	}
	return newYAMLFile(text, o.parser()), 0, nil
}

// syntax is the kind of a text that is neither JSON nor a table.
type syntax int

const (
	otherSyntax syntax = iota
	envSyntax
	yamlSyntax
)

// syntaxOf judges by the first line that is neither blank nor a comment. If there is none, it returns envSyntax.
func syntaxOf(lines []string) syntax {
	for _, line := range lines {
		if !isComment(line) {
			return lineSyntax(line)
		}
	}
	return envSyntax
}

func lineSyntax(line string) syntax {
	switch line = strings.TrimSpace(line); {
	case regexp.MustCompile(textfile.EnvAssignment).MatchString(line) && !strings.HasPrefix(line, "sep="),
		regexp.MustCompile(`^(set -(a|o allexport)|export \w+)$`).MatchString(line): // of a file that a shell reads too
		return envSyntax
	case regexp.MustCompile(`^(---|%YAML|-|("[^"]*"|'[^']*'|[^,;\t="']+)\s*:)([\s\x{a0}]|$)`).MatchString(line):
		return yamlSyntax
	}
	return otherSyntax
}

// isComment reports whether a line is blank or begins with #.
func isComment(line string) bool {
	line = strings.TrimSpace(line)
	return line == "" || line[0] == '#'
}
