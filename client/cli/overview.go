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
	{"Try it on this machine:", []string{"demo", "up", "put", "get", "explain"}},
	{"Set up your machines:", []string{"init", "service", "invite", "join"}},
	{"Keys:", []string{"ui", "keys", "delete", "watch", "undo", "history", "dump", "load", "run", "lock"}},
	{"Cluster:", []string{"status", "doctor", "monitor", "node", "apply", "drain", "users"}},
}

const overviewIntro = `A key-value store spread over the machines you already have.
Use it for shared configuration, sessions, counters and locks.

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
