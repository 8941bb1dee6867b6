package nodecmd

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"dht/client"
	"dht/client/cli/internal/app"
	"dht/configs"
	"dht/configs/certs"
	"dht/configs/setup"
	"dht/events"
	"dht/nodes/settings"
)

// Certs returns the certs command.
func Certs(a *app.App) *cobra.Command {
	var names []string
	var offline bool
	cmd := &cobra.Command{
		Use:     "certs",
		Short:   "Create and renew node certificates",
		Long:    certsHelp,
		Example: certsExample,
		Args:    cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			var undelivered error
			err := updateFiles(a, func(c *configs.Config) error {
				if err := setup.AddNames(c, names); err != nil {
					return err
				}
				// Deliver first: new files have new keys, which a node on this machine might load midway.
				if authority, err := certs.LoadAuthority(c.TLSFolder()); err == nil && !offline {
					undelivered = deliverCertificates(cmd.Context(), a, c, authority)
				}
				made, err := setup.Certify(c)
				if err == nil {
					a.Notef("%s", listOrNone(made, "created certificates for ", "all certificates are valid for 60 days or more"))
				}
				return err
			})
			return errors.Join(err, undelivered)
		},
	}
	cmd.Flags().StringSliceVar(&names, "name", nil, "add the name or IP address `HOST` to all certificates; repeatable")
	cmd.Flags().BoolVar(&offline, "offline", false, "write only the files, and contact no node")
	return cmd
}

// deliverCertificates renews the certificates of the running nodes. It is no error if the cluster is not running.
func deliverCertificates(ctx context.Context, a *app.App, config *configs.Config, authority *certs.Authority) error {
	files, err := certs.Open(config.TLSFolder(), "")
	if err != nil {
		return err
	}
	c, err := a.ClientWithFallback(ctx)
	var nodes []client.NodeStatus
	if err == nil {
		defer c.Close()
		nodes, err = c.Status(ctx)
	}
	if err != nil {
		a.Notef("delivered nothing over the network: %s", app.UserMessage(err))
		return nil
	}
	var renewed, missed []string
	var failed error
	for _, n := range nodes {
		if !n.Up || n.Info.CAKey == "" { // down, or of an older release
			missed = append(missed, n.Name)
			continue
		}
		hosts, err := setup.CertifiedHosts(config, n.Name)
		if err != nil {
			return err
		}
		if delivered, err := deliverCertificate(ctx, c, n.Name, hosts, files, authority); err != nil {
			failed = errors.Join(failed, fmt.Errorf("renew the certificate of %s: %w", n.Name, err))
		} else if delivered {
			renewed = append(renewed, n.Name)
		}
	}
	a.Notef("%s", listOrNone(renewed, "delivered certificates to ", "no running node needs a new certificate"))
	if len(missed) > 0 {
		a.Notef("could not deliver to %s: down, or v0.2.0 or older", strings.Join(missed, ", "))
	}
	return failed
}

// deliverCertificate signs the renewal request of a node, and sends it the certificate if it needs one.
func deliverCertificate(ctx context.Context, c *client.Client, node string, hosts []string, files *certs.Files,
	authority *certs.Authority) (delivered bool, err error) {
	request, err := c.Manage(ctx, node, settings.VerbRequestRenewal, nil)
	if err != nil {
		return false, err
	}
	renewal, err := files.VerifyRenewal(request)
	if err != nil {
		return false, err
	}
	if name := renewal.Certificate.Subject.CommonName; name != node {
		return false, fmt.Errorf("%w: it has sent the request of %s", events.ErrRefused, name)
	}
	text, err := authority.Renew(renewal, hosts, files.Clock())
	if err != nil || text == nil {
		return false, err
	}
	_, err = c.Manage(ctx, node, settings.VerbInstallCertificate, text)
	return err == nil, err
}

func listOrNone(names []string, some, none string) string {
	if len(names) == 0 {
		return none
	}
	return some + strings.Join(names, ", ")
}
