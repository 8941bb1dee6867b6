package upcmd

// runAsInit is never needed: Windows gives nobody orphans.
func runAsInit() error { return nil }
