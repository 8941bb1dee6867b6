package tcp

import (
	"maps"
	"slices"
	"strings"
)

// replyCommandDocs answers COMMAND DOCS [name …], by which redis-cli helps who types.
func replyCommandDocs(s *session, c *call) error {
	var named []*command
	for _, name := range c.args[2:] {
		if cmd := s.server.named(string(name)); cmd != nil {
			named = append(named, cmd)
		}
	}
	if len(c.args) == 2 {
		named = sorted(s.server.commands)
	}
	s.docs(named)
	return nil
}

func sorted(table map[string]*command) []*command {
	list := make([]*command, 0, len(table))
	for _, name := range slices.Sorted(maps.Keys(table)) {
		list = append(list, table[name])
	}
	return list
}

func (s *session) docs(commands []*command) {
	s.out.Map(len(commands))
	for _, c := range commands {
		text, what, _ := strings.Cut(c.help, "\n")
		args := parseArguments(text)
		s.out.Text(strings.ToLower(c.name))
		fields := 3
		if len(args) > 0 {
			fields++
		}
		if len(c.subs) > 0 {
			fields++
		}
		s.out.Map(fields)
		s.texts("summary", strings.ReplaceAll(what, "\n", " "), "since", c.since, "group", c.group)
		if len(args) > 0 {
			s.out.Text("arguments")
			s.arguments(args)
		}
		if len(c.subs) > 0 {
			s.out.Text("subcommands")
			s.docs(sorted(c.subs))
		}
	}
}

func (s *session) texts(list ...string) {
	for _, text := range list {
		s.out.Text(text)
	}
}

// argument is one that a command takes, or a choice or a sequence of several.
type argument struct {
	name, token        string
	optional, multiple bool
	oneOf              bool // of what follows
	args               []argument
}

// arguments writes them as Redis documents its own.
func (s *session) arguments(args []argument) {
	s.out.Array(len(args))
	for _, a := range args {
		kind := "string"
		switch {
		case a.oneOf:
			kind = "oneof"
		case len(a.args) > 0:
			kind = "block"
		case a.name == "":
			kind, a.name = "pure-token", strings.ToLower(a.token)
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
		fields := 2 + min(len(a.token), 1) + min(len(flags), 1) + min(len(a.args), 1)
		s.out.Map(fields)
		s.texts("name", a.name, "type", kind)
		if a.token != "" {
			s.texts("token", a.token)
		}
		if len(flags) > 0 {
			s.out.Text("flags")
			s.out.Set(len(flags))
			for _, flag := range flags {
				s.out.Simple(flag)
			}
		}
		if len(a.args) > 0 {
			s.out.Text("arguments")
			s.arguments(a.args)
		}
	}
}

// parseArguments reads what a help text says of them: capitals are typed as they are, [] may be left out, | stands
// between choices, and ... behind what may come again.
func parseArguments(text string) []argument {
	for _, sign := range []string{"[", "]", "(", ")", "|"} {
		text = strings.ReplaceAll(text, sign, " "+sign+" ")
	}
	p := argumentParser{strings.Fields(strings.NewReplacer("<", "", ">", "").Replace(text))}
	return p.choices()
}

type argumentParser struct{ words []string }

func (p *argumentParser) next() (word string) {
	if len(p.words) > 0 {
		word, p.words = p.words[0], p.words[1:]
	}
	return word
}

// choices reads up to the end of a group.
func (p *argumentParser) choices() []argument {
	choices := [][]argument{nil}
	for {
		last := &choices[len(choices)-1]
		switch word := p.next(); word {
		case "", "]", ")":
			if len(choices) == 1 {
				return choices[0]
			}
			var all []argument
			for _, one := range choices {
				all = append(all, joined(one))
			}
			return []argument{{name: "choice", oneOf: true, args: all}}
		case "|":
			choices = append(choices, nil)
		case "(":
			*last = append(*last, p.choices()...)
		case "[":
			*last = p.optional(*last)
		default:
			*last = append(*last, p.one(word))
		}
	}
}

// one reads an argument, and the token in front of it.
func (p *argumentParser) one(word string) argument {
	if word != strings.ToUpper(word) {
		return argument{name: word}
	}
	if len(p.words) > 0 && p.words[0] == strings.ToLower(p.words[0]) && !strings.Contains("[]()|...", p.words[0]) {
		return argument{token: word, name: p.next()}
	}
	return argument{token: word}
}

// optional reads what may be left out, or repeats what stands in front.
func (p *argumentParser) optional(before []argument) []argument {
	group := p.choices()
	n := len(group) - 1
	if n < 1 || group[n].token != "..." {
		one := joined(group)
		one.optional = true
		return append(before, one)
	}
	group = group[:n]
	same := func(a, b argument) bool { return a.name == b.name }
	repeats := len(before) >= n && slices.EqualFunc(before[len(before)-n:], group, same)
	if repeats {
		before = before[:len(before)-n]
	}
	one := joined(group)
	one.optional, one.multiple = !repeats, true
	return append(before, one)
}

// joined is one argument that stands for all of a sequence.
func joined(args []argument) argument {
	if len(args) == 1 {
		return args[0]
	}
	return argument{name: "data", args: args}
}
