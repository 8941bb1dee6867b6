package importer

import (
	"bufio"
	"bytes"
	"errors"
	"fmt"
	"io"
	"regexp"
	"strconv"
	"strings"
	"unicode/utf8"

	"dht/events/textfile"
)

// detect returns the source for the input in r. The format is detected from the content, so that pipes work like
// files. With an error it returns the line that caused it.
func detect(r *bufio.Reader, o *Options) (_ source, line int, err error) {
	switch firstNonSpace(r) {
	case '{', '[', 0:
		return &jsonStream{in: r, line: 1, parse: o.parser(), streamEtcd: o.Key == ""}, 0, nil
	}
	t := &table{in: r, options: o}
	head, err := t.findColumns()
	if err != nil || t.rows != nil {
		return t, t.lineNumber(), err
	}
	syntax := syntaxOf(head)
	if syntax == otherSyntax {
		err := t.noColumnsError(head)
		return nil, t.lineNumber(), err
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
			return t, t.lineNumber(), nil
		}
	}
	return newYAMLFile(text, o.parser()), 0, nil
}

// syntax is the format of an input that is neither JSON nor a table.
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
	line = strings.TrimSpace(line)
	switch {
	case regexp.MustCompile(textfile.EnvAssignment).MatchString(line) && !strings.HasPrefix(line, "sep="),
		regexp.MustCompile(`^(set -(a|o allexport)|export \w+)$`).MatchString(line): // in a file that is also a shell script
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

// unsupportedFormat is a format that users may try to load, with advice on what to do instead.
type unsupportedFormat struct {
	pattern string // compiled on use, so that it does not slow down the start of every command
	advice  string
}

// unsupportedFormats are recognized by their first bytes. A pattern sees each byte that is not UTF-8 as U+FFFD. A
// command in the advice must work on the file: TestLoad_Suggestions runs each one.
var unsupportedFormats = [...]unsupportedFormat{
	{`^\(\x{fffd}/\x{fffd}`, "the file is compressed with zstd: zstd -dc FILE | dht load -"},
	{`^\x{fffd}7zXZ`, "the file is compressed with xz: xz -dc FILE | dht load -"},
	{`^BZh`, "the file is compressed with bzip2: bzip2 -dc FILE | dht load -"},
	{`^PK\x03\x04`, "this is a zip archive or a spreadsheet: unzip it, or save it as CSV"},
	{`^REDIS\d{4}`, "this is a Redis snapshot (RDB), which is not supported: export its keys as JSON or CSV"},
	{`^\*\d+\r?\n\$\d+`, "this is the Redis protocol: send it to a node's Redis port"},
	{`^(?i:set|mset|setex|psetex|setnx|append|incr|incrby|del|expire|hset|lpush|rpush|sadd|zadd|select` +
		`|flushall|multi|auth) `, "these are Redis commands: run them in a Redis client"},
	{`^(dht )?(put|get|delete|keys) `, "these are dht commands: dht shell < FILE"},
	{"^```", "this is a Markdown code fence: remove this line and the last one"},
	{`^(//|/\*)`, "JSON does not allow comments: remove this one"},
	{`^<`, "this is XML or HTML; expected JSON or a table (CSV)"},
}

func formatAdvice(text []byte) error {
	for _, f := range unsupportedFormats {
		if regexp.MustCompile(f.pattern).Match(text) {
			return errors.New(f.advice)
		}
	}
	return nil
}

// unknownFormatError returns the error for input in no supported format, with advice if possible.
func unknownFormatError(text []byte) error {
	if err := formatAdvice(text); err != nil {
		return err
	}
	first, _ := utf8.DecodeRune(text)
	if meant := textfile.Meant(first); meant != "" {
		return errors.New(meant)
	}
	return fmt.Errorf("a JSON object begins with {, not with %s, and a table has the columns key and value",
		quoteFirstRune(text))
}

// quoteFirstRune returns the first character of text, quoted.
func quoteFirstRune(text []byte) string {
	_, n := utf8.DecodeRune(text)
	return strconv.Quote(string(text[:n]))
}
