package cli

import (
	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"dht/events"
)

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
