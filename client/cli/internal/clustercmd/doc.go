// Package clustercmd implements the commands that inspect or change a running cluster: status, top, monitor, watch,
// rules, apply, balance, invite, drain, replace, confirm-loss and acknowledge.
package clustercmd
