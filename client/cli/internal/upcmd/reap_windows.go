package upcmd

// runAsInit is never called on Windows, which does not reparent orphans.
func runAsInit() error { return nil }
