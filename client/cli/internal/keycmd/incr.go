package keycmd

import (
	"fmt"
	"strconv"

	"github.com/spf13/cobra"

	"dht/client"
	"dht/client/cli/internal/app"
)

// Incr returns the incr command.
func Incr(a *app.App) *cobra.Command {
	step := decimal(1)
	cmd := &cobra.Command{
		Use:               "incr KEY",
		SuggestFor:        []string{"add", "decr", "incrby", "increment"},
		Short:             "Add to a counter and print the result",
		Long:              incrHelp,
		Example:           incrExample,
		Args:              cobra.ExactArgs(1),
		ValidArgsFunction: app.CompleteFirst(a.CompleteKey),
		RunE: a.WithClient(func(cmd *cobra.Command, c *client.Client, args []string) error {
			sum, result, err := c.Add(cmd.Context(), []byte(args[0]), int64(step))
			if err != nil {
				return err
			}
			if a.JSON {
				return printValue(a, result)
			}
			_, err = fmt.Fprintln(a.Out, sum)
			return err
		}),
	}
	cmd.Flags().Var(&step, "by", "add `N`, which may be negative")
	return cmd
}

// decimal is an integer flag in base 10. The integer flags of pflag would read 010 as 8.
type decimal int64

func (d *decimal) Type() string   { return "int" }
func (d *decimal) String() string { return strconv.FormatInt(int64(*d), 10) }

func (d *decimal) Set(text string) error {
	n, err := strconv.ParseInt(text, 10, 64)
	*d = decimal(n)
	return err
}
