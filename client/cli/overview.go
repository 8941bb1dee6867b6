package cli

import (
	"fmt"
	"io"

	"github.com/spf13/cobra"
)

// overview lists the commands that dht --help shows, in the order in which a new user needs them.
var overview = [...]struct {
	title    string
	commands []string
}{
	{"Get started:", []string{"init", "invite", "join", "put", "get"}},
	{"Keys:", []string{"keys", "delete", "watch", "undo", "history", "restore", "dump", "load"}},
	{"Machines:", []string{"status", "doctor", "service", "node", "apply", "drain", "users"}},
	{"Try it and look inside:", []string{"demo", "up", "explain", "monitor", "shell"}},
}

const overviewIntro = `A hash table spread over the machines you already have.

Usage:
  dht COMMAND [flags]
`

const overviewEnd = `
Examples:
  dht demo                  # run a short demonstration in one process
  dht put greeting hello    # store a value in a running cluster

Run "dht help COMMAND" for the flags and examples of a command.
Run "dht help --all" for all commands, and for flags such as -c and --json.
`

// initOverview makes the general help show only the common commands, unless --all is given.
func initOverview(root *cobra.Command) {
	var all bool
	const usage = "list all commands and the global flags"
	subcommand(root, "help").Flags().BoolVar(&all, "all", false, usage)
	root.Flags().BoolVar(&all, "all", false, "with --help, "+usage)
	full := root.HelpFunc()
	root.SetHelpFunc(func(cmd *cobra.Command, args []string) {
		if cmd != root || all {
			full(cmd, args)
			return
		}
		printOverview(root.OutOrStdout(), root)
	})
}

func printOverview(w io.Writer, root *cobra.Command) {
	fmt.Fprint(w, overviewIntro)
	for _, section := range overview {
		fmt.Fprintf(w, "\n%s\n", section.title)
		for _, name := range section.commands {
			fmt.Fprintf(w, "  %-9s %s\n", name, subcommand(root, name).Short)
		}
	}
	fmt.Fprint(w, overviewEnd)
}
