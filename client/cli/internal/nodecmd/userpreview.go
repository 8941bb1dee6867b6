package nodecmd

import (
	"fmt"

	"dht/events"
	"dht/nodes/access"
)

// This file implements --dry-run for dht users add and dht users remove.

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
