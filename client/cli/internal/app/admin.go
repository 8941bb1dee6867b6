package app

import (
	"errors"
	"fmt"
	"os"

	"dht/client/internal/past"
	"dht/configs"
	"dht/configs/setup"
)

// AdviseAdmin adds to a refusal of history how to log in as an admin. It returns other errors unchanged.
func (a *App) AdviseAdmin(err error) error {
	if !errors.Is(err, past.ErrNotAdmin) {
		return err
	}
	if c, loadErr := a.LoadConfig(); loadErr == nil && os.Getenv("NATS_USER") != "" {
		if user, _, _ := configs.LoadLogin(c.LoginFile()); user == setup.FirstAdmin {
			return WithAdvice(err, fmt.Sprintf("to use the admin's login in %s, unset NATS_USER and NATS_PASSWORD",
				c.LoginFile()))
		}
	}
	return WithAdvice(err, fmt.Sprintf("to log in as one on this machine, set the environment variables NATS_USER=%s "+
		"and NATS_PASSWORD. The password is in the file named login, beside the cluster file on the machine that "+
		"ran dht init", setup.FirstAdmin))
}
