package nodecmd

import (
	"strings"

	"github.com/spf13/cobra"

	"dht/client/cli/internal/app"
	"dht/configs"
	"dht/configs/setup"
)

// Certs returns the certs command.
func Certs(a *app.App) *cobra.Command {
	var names []string
	cmd := &cobra.Command{
		Use:     "certs",
		Short:   "Create and renew node certificates",
		Long:    certsHelp,
		Example: certsExample,
		Args:    cobra.NoArgs,
		RunE: func(*cobra.Command, []string) error {
			return updateFiles(a, func(c *configs.Config) error {
				if err := setup.AddNames(c, names); err != nil {
					return err
				}
				made, err := setup.Certify(c)
				if err == nil {
					a.Notef("%s", listOrNone(made, "created certificates for ", "all certificates are valid for 60 days or more"))
				}
				return err
			})
		},
	}
	cmd.Flags().StringSliceVar(&names, "name", nil, "add the name or IP address `HOST` to all certificates; repeatable")
	return cmd
}

func listOrNone(names []string, some, none string) string {
	if len(names) == 0 {
		return none
	}
	return some + strings.Join(names, ", ")
}
