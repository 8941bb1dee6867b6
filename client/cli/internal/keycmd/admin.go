package keycmd

import (
	"errors"
	"fmt"
	"os"

	"dht/client/cli/internal/app"
	"dht/client/internal/past"
	"dht/configs"
	"dht/events"
)

// AdviseAdmin adds to a refusal of history or of a change to the cluster how to log in as an admin. It returns other
// errors unchanged.
func AdviseAdmin(a *app.App, err error) error {
	if app.RefusesApply(err) {
		err = fmt.Errorf("%w: this command requires an admin: run it on the machine that ran dht init",
			events.ErrPermission)
	} else if !errors.Is(err, past.ErrNotAdmin) {
		return err
	}

	if a.HasURLLogin() {
		return app.WithAdvice(err, "the login in the server's URL overrides every other: remove it, or use an admin's")
	}
	// The environment overrides the login file, which may hold the admin's login.
	if c, loadErr := a.LoadConfig(); loadErr == nil && os.Getenv("NATS_USER") != "" {
		if user, _, _ := configs.LoadLogin(c.LoginFile()); user == "admin" {
			return app.WithAdvice(err, fmt.Sprintf("to use the admin's login in %s, unset NATS_USER and NATS_PASSWORD",
				c.LoginFile()))
		}
	}
	return app.WithAdvice(err, "to log in as one on this machine, set the environment variables NATS_USER=admin "+
		"and NATS_PASSWORD. The password is in the file named login, beside the cluster file on the machine that "+
		"ran dht init")
}
