// Package clustercmd implements the commands that plan and make changes to a cluster: rules, apply, balance, invite,
// drain, replace, confirm-loss and acknowledge.
package clustercmd
