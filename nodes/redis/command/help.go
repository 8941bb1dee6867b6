package command

import (
	"slices"
	"strings"

	"dht/nodes/tcp/resp"
)

// Each command describes its arguments in one line of [Command.Help], such as "key [NX|XX] score member". This file
// parses that line, and writes it as the tree that COMMAND DOCS returns.

// WriteTexts writes each string as a reply.
func WriteTexts(out *resp.Writer, list ...string) {
	for _, text := range list {
		out.Text(text)
	}
}

// Argument documents one argument of a command, or a choice or a sequence of several.
type Argument struct {
	name, token        string // a token is a literal word, such as EX, which may precede a named argument
	optional, multiple bool
	oneOf              bool // args are alternatives
	args               []Argument
}

// WriteArguments writes args in the format of COMMAND DOCS.
func WriteArguments(out *resp.Writer, args []Argument) {
	out.Array(len(args))
	for _, a := range args {
		kind := "string"
		switch {
		case a.oneOf:
			kind = "oneof"
		case len(a.args) > 0:
			kind = "block"
		case a.name == "":
			kind = "pure-token"
			a.name = strings.ToLower(a.token)
		case strings.HasPrefix(a.name, "key") || strings.HasSuffix(a.name, "key"):
			kind = "key"
		}

		var flags []string
		if a.optional {
			flags = append(flags, "optional")
		}
		if a.multiple {
			flags = append(flags, "multiple")
		}

		// A map begins with its length. Name and type are always present, and the other three only if they are not
		// empty.
		fields := 2 + min(len(a.token), 1) + min(len(flags), 1) + min(len(a.args), 1)
		out.Map(fields)
		WriteTexts(out, "name", a.name, "type", kind)
		if a.token != "" {
			WriteTexts(out, "token", a.token)
		}
		if len(flags) > 0 {
			out.Text("flags")
			out.Set(len(flags))
			for _, flag := range flags {
				out.Simple(flag)
			}
		}
		if len(a.args) > 0 {
			out.Text("arguments")
			WriteArguments(out, a.args)
		}
	}
}

// ParseArguments parses the first line of [Command.Help]. Words in capitals are literal tokens, [] encloses what is
// optional, () groups, | separates choices, and ... follows what may repeat. < and > are ignored.
func ParseArguments(text string) []Argument {
	for _, sign := range []string{"[", "]", "(", ")", "|"} {
		text = strings.ReplaceAll(text, sign, " "+sign+" ")
	}
	p := argumentParser{strings.Fields(strings.NewReplacer("<", "", ">", "").Replace(text))}
	return p.choices()
}

// argumentParser is a recursive-descent parser. words is the rest of its input, in which each bracket and | is a word.
type argumentParser struct{ words []string }

func (p *argumentParser) next() (word string) {
	if len(p.words) > 0 {
		word = p.words[0]
		p.words = p.words[1:]
	}
	return word
}

// choices parses alternatives up to the end of the current group. If there is only one, it returns that one's
// arguments.
func (p *argumentParser) choices() []Argument {
	choices := [][]Argument{nil}
	for {
		last := &choices[len(choices)-1]

		switch word := p.next(); word {
		case "", "]", ")":
			if len(choices) == 1 {
				return choices[0]
			}
			var all []Argument
			for _, one := range choices {
				all = append(all, sequence(one))
			}
			return []Argument{{name: "choice", oneOf: true, args: all}}
		case "|":
			choices = append(choices, nil)
		case "(":
			*last = append(*last, p.choices()...)
		case "[":
			*last = p.optional(*last)
		default:
			*last = append(*last, p.argument(word))
		}
	}
}

// argument parses a name, a token, or a token followed by a name.
func (p *argumentParser) argument(word string) Argument {
	if word != strings.ToUpper(word) {
		return Argument{name: word}
	}

	// The next word is a name if it is in lower case, and is not punctuation.
	if len(p.words) > 0 && p.words[0] == strings.ToLower(p.words[0]) && !strings.Contains("[]()|...", p.words[0]) {
		return Argument{token: word, name: p.next()}
	}
	return Argument{token: word}
}

// optional parses a [] group and appends it to before. A group that ends with ... may repeat. If it also equals the end
// of before, as in "key [key ...]", the two become one argument that is required and may repeat.
func (p *argumentParser) optional(before []Argument) []Argument {
	group := p.choices()
	n := len(group) - 1
	// "..." has no lower-case letters, so [argumentParser.argument] has parsed it as a token.
	if n < 1 || group[n].token != "..." {
		one := sequence(group)
		one.optional = true
		return append(before, one)
	}

	group = group[:n]
	same := func(a, b Argument) bool { return a.name == b.name }
	repeats := len(before) >= n && slices.EqualFunc(before[len(before)-n:], group, same)
	if repeats {
		before = before[:len(before)-n]
	}
	one := sequence(group)
	one.optional = !repeats
	one.multiple = true
	return append(before, one)
}

// sequence wraps several arguments in one.
func sequence(args []Argument) Argument {
	if len(args) == 1 {
		return args[0]
	}
	return Argument{name: "data", args: args}
}
