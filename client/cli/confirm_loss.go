package cli

import "github.com/spf13/cobra"

func (a *App) ConfirmLoss() *cobra.Command {
	return &cobra.Command{
		Use:   "confirm-loss NODE",
		Short: "Let a node whose data is lost for good serve again, without it",
		Long: "With one copy of each key, a node that starts with an empty data directory serves nothing if the other\n" +
			"nodes remember that it stored keys: its disk may only be unmounted. This command confirms that the data\n" +
			"is lost. The node then reports its former keys as not found, and accepts writes.",
		Example:           "  dht confirm-loss mac\n  dht load monday.jsonl",
		Args:              cobra.ExactArgs(1),
		ValidArgsFunction: a.CompleteNode,
		RunE: func(cmd *cobra.Command, args []string) error {
			c, err := a.ClientWithFallback(cmd.Context())
			if err != nil {
				return err
			}
			defer c.Close()
			if err := c.ConfirmLoss(cmd.Context(), args[0]); err != nil {
				return err
			}
			a.Notef("%s serves again, without the keys that it had.", args[0])
			return nil
		},
	}
}
