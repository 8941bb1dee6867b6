package app

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"strings"

	"dht/client/internal/past"
	"dht/configs/setup"
	"dht/events"
)

// Login is a user name and password that were typed at a terminal. It is never saved.
type Login struct{ user, password string }

// adminOnlyError marks an error that denies a command only because the user is not an admin.
type adminOnlyError struct{ error }

func (e adminOnlyError) Unwrap() error { return e.error }

// AdminOnly marks err, so that [NeedsAdmin] reports true for it.
func AdminOnly(err error) error { return adminOnlyError{err} }

// NeedsAdmin reports whether a command was refused because its user is not an admin.
func NeedsAdmin(err error) bool {
	return errors.As(err, new(adminOnlyError)) || errors.Is(err, past.ErrNotAdmin) || RefusesApply(err)
}

// LogInAsAdmin asks for an admin's login, and sets [Flags.Login]. The interactive shell keeps the login in its
// [Session], and reuses it for later commands on the same cluster. The caller must have checked [App.CanPrompt].
func (a *App) LogInAsAdmin(ctx context.Context) (err error) {
	inSession := a.Session.matches(&a.Flags)
	if inSession && a.Session.admin != nil {
		a.Login = a.Session.admin
		// If that login is no longer accepted, ask for another.
		if err := a.checkLogin(ctx); !errors.Is(err, events.ErrPermission) {
			return err
		}
	}

	if a.Login, err = a.askForLogin(ctx); err != nil {
		return err
	}
	if err := a.checkLogin(ctx); err != nil {
		return err
	}
	if inSession {
		a.Session.admin = a.Login
	}
	return nil
}

// checkLogin returns [events.ErrPermission] unless the typed login is that of an admin.
func (a *App) checkLogin(ctx context.Context) error {
	c, err := a.ClientWithFallback(ctx)
	if errors.Is(err, events.ErrPermission) { // the usual message advises environment variables
		return fmt.Errorf("%w: the user name or password is wrong; run the command again", events.ErrPermission)
	} else if err != nil {
		return err
	}
	defer c.Close()

	nodes, err := c.Status(ctx)
	if err == nil && CheckAdmin(ctx, c, nodes) != nil {
		return fmt.Errorf("%w: %s is not an admin; run the command again", events.ErrPermission, a.Login.user)
	}
	return err
}

func (a *App) askForLogin(ctx context.Context) (*Login, error) {
	a.Notef("This needs an admin's login. The name and password are in the file named login,\n" +
		"beside the cluster file on the machine that ran dht init.")

	var password string
	user, err := a.prompt(ctx, "user name ["+setup.FirstAdmin+"]: ", false)
	user = cmp.Or(strings.TrimSpace(user), setup.FirstAdmin)
	if err == nil {
		password, err = a.prompt(ctx, "password: ", true)
	}

	switch {
	case err != nil && !errors.Is(err, io.EOF):
		return nil, err
	case password == "":
		return nil, fmt.Errorf("%w: no password was given, and nothing was changed", events.ErrPermission)
	}
	return &Login{user, password}, nil
}
