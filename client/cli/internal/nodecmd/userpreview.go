package nodecmd

import (
	"fmt"
	"slices"

	"dht/configs"
	"dht/events"
	"dht/nodes/access"
)

// This file implements --dry-run for dht users add and dht users remove.

// known returns the users of the running nodes, followed by those in the users file.
func (e *userEditor) known() []access.Account {
	inFile, _ := configs.LoadUsers(e.config.UsersFile()) // this machine need not have the file
	return slices.Concat(e.users, inFile)
}

func (e *userEditor) exists(name string) bool {
	return slices.ContainsFunc(e.known(), func(a access.Account) bool { return a.Name == name })
}

// previewAdd reports what [userEditor.add] would do.
func (e *userEditor) previewAdd(account access.Account) error {
	if err := e.checkAccount(account); err != nil {
		return err
	}
	action := "add the user"
	if e.exists(account.Name) {
		action = "replace the credentials of"
	}
	e.Notef("Would %s %s, with the role %s. Nothing was changed.", action, account.Name, account.Role)
	return nil
}

// previewRemove reports what [userEditor.remove] would do.
func (e *userEditor) previewRemove(name string) error {
	if err := e.check(name, false); err != nil {
		return err
	}
	if !e.exists(name) {
		return fmt.Errorf("%w: no user %q is known; dht users list shows the names", events.ErrNotFound, name)
	}
	e.Notef("Would remove the user %s. Nothing was changed.", name)
	return nil
}
