// Package clustercmd implements the commands that inspect or change a running cluster: status, top, monitor, watch,
// rules, apply, drain, replace and confirm-loss.
package clustercmd
