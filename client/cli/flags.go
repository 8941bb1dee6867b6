package cli

import (
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"dht/client/cli/shell"
	"dht/events"
)

// flagError says in our words what is wrong with a flag, and how to write it.
func flagError(words []string) func(*cobra.Command, error) error {
	return func(cmd *cobra.Command, err error) error {
		var unknown *pflag.NotExistError
		var missing *pflag.ValueRequiredError
		var invalid *pflag.InvalidValueError
		switch {
		case errors.As(err, &unknown) && unknown.GetSpecifiedShortnames() != "":
			return unknownShorthandError(cmd, words, unknown.GetSpecifiedShortnames())
		case errors.As(err, &missing):
			return fmt.Errorf("%s needs a value: %s", longName(missing.GetFlag()), valueHint(missing.GetFlag()))
		case errors.As(err, &invalid) && invalid.GetValue() == "":
			return emptyFlagError(invalid.GetFlag())
		case errors.As(err, &invalid):
			return fmt.Errorf("%s %s: %s", longName(invalid.GetFlag()), invalid.GetValue(), valueHint(invalid.GetFlag()))
		case errors.As(err, new(*pflag.InvalidSyntaxError)):
			_, what, _ := strings.Cut(err.Error(), ": ")
			return fmt.Errorf("%s is no flag", what)
		}
		return err
	}
}

func longName(f *pflag.Flag) string { return "--" + f.Name }

// valueHint is what a flag's value looks like.
func valueHint(f *pflag.Flag) string {
	switch f.Value.Type() {
	case "duration":
		return "write a time with its unit, as in 10s, 5m or 24h"
	case "int":
		return "write a whole number"
	case "bool":
		return "write true or false"
	}
	name, _ := pflag.UnquoteUsage(f)
	return "write " + longName(f) + " " + strings.ToUpper(name)
}

// rejectEmptyFlags refuses a flag whose value is nothing, as a variable is that nobody
// has set: it would be taken for no flag.
func rejectEmptyFlags(cmd *cobra.Command) (err error) {
	cmd.Flags().Visit(func(f *pflag.Flag) {
		empty := f.Value.String() == "" && f.Name != "prefix" // every key begins with nothing
		if list, ok := f.Value.(pflag.SliceValue); ok {
			empty = len(list.GetSlice()) == 0 || slices.Contains(list.GetSlice(), "")
		}
		if empty {
			err = emptyFlagError(f)
		}
	})
	return err
}

func emptyFlagError(f *pflag.Flag) error {
	return fmt.Errorf("%s has an empty value: %s", longName(f), valueHint(f))
}

// unknownShorthandError says how to write the word that begins with - and holds letters that are
// no flags, -5.
func unknownShorthandError(cmd *cobra.Command, words []string, letters string) error {
	at := slices.IndexFunc(words, func(w string) bool { return strings.HasPrefix(w, "-") && strings.HasSuffix(w, letters) })
	if at < 0 {
		return fmt.Errorf("-%s is no flag", letters)
	}
	line := cmd.CommandPath() + " … -- " + shell.Quoted(words[at])
	if !slices.ContainsFunc(words[at+1:], isFlag) { // which -- would make a word
		line = quotedLine(slices.Concat([]string{"dht"}, words[:at], []string{"--"}, words[at:]))
	}
	return fmt.Errorf("%s is no flag; as a key or value write it last, behind --: %s", words[at], line)
}

func quotedLine(words []string) string {
	var line []string
	for _, w := range words {
		line = append(line, shell.Quoted(w))
	}
	return strings.Join(line, " ")
}

// isFlag reports whether a word looks like a flag, rather than like a number.
func isFlag(word string) bool {
	_, err := strconv.ParseFloat(word, 64)
	return len(word) > 1 && word[0] == '-' && err != nil
}

// acceptDays lets every duration flag of cmd and its subcommands take days and weeks.
func acceptDays(cmd *cobra.Command) {
	extend := func(f *pflag.Flag) {
		if f.Value.Type() != "duration" {
			return
		}
		if f.Value = (longDuration{f.Value}); f.DefValue == "0s" {
			f.DefValue = "0" // which the help leaves out for any type
		}
	}
	cmd.Flags().VisitAll(extend)
	cmd.PersistentFlags().VisitAll(extend)
	for _, sub := range cmd.Commands() {
		acceptDays(sub)
	}
}

// longDuration is a duration flag that is parsed by [events.ParseDuration].
type longDuration struct{ pflag.Value }

func (l longDuration) Set(text string) error {
	d, err := events.ParseDuration(text)
	if err != nil {
		return err
	}
	return l.Value.Set(d.String())
}
