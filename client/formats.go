package client

import (
	"errors"
	"fmt"
	"regexp"
	"strconv"
	"unicode/utf8"

	"dht/events/textfile"
)

// format is a file that people take for one of items, and what to do with it.
type format struct {
	begins string // a pattern; compiled when a file is read, because at the start every command would wait for it
	advice string
}

// formats are known by how they begin. To a pattern, each byte that is not UTF-8 is U+FFFD.
// A command in the advice must work on the file: TestLoad_Suggestions runs each one.
var formats = [...]format{
	{`^\(\x{fffd}/\x{fffd}`, "this is compressed by zstd: zstd -dc FILE | dht load -"},
	{`^\x{fffd}7zXZ`, "this is compressed by xz: xz -dc FILE | dht load -"},
	{`^BZh`, "this is compressed by bzip2: bzip2 -dc FILE | dht load -"},
	{`^PK\x03\x04`, "this is a zip archive or a spreadsheet: unzip it, or save it as CSV"},
	{`^REDIS\d{4}`, "this is a snapshot of Redis (RDB), which is not supported: export its keys as JSON or CSV"},
	{`^\*\d+\r?\n\$\d+`, "this is the protocol of Redis: send it to a node's Redis port"},
	{`^(?i:set|mset|setex|psetex|setnx|append|incr|incrby|del|expire|hset|lpush|rpush|sadd|zadd|select` +
		`|flushall|multi|auth) `, "these are commands of Redis: run them in a Redis client"},
	{`^(dht )?(put|get|delete|keys) `, "these are commands of dht: dht shell < FILE"},
	{"^```", "this is the fence of a text that was copied: take out that line, and the last one"},
	{`^(//|/\*)`, "this is a comment, which JSON has not: take it out"},
	{`^<`, "this is XML or HTML, and JSON or a table (CSV) is wanted"},
}

func adviceOn(text []byte) error {
	for _, f := range formats {
		if regexp.MustCompile(f.begins).Match(text) {
			return errors.New(f.advice)
		}
	}
	return nil
}

// notItems says what to do with a text that is something else than items.
func notItems(text []byte) error {
	if err := adviceOn(text); err != nil {
		return err
	}
	first, _ := utf8.DecodeRune(text)
	if meant := textfile.Meant(first); meant != "" {
		return errors.New(meant)
	}
	return fmt.Errorf("a JSON object begins with {, not with %s, and a table has the columns key and value", shown(text))
}

// shown is the first letter of a text.
func shown(text []byte) string {
	_, n := utf8.DecodeRune(text)
	return strconv.Quote(string(text[:n]))
}
