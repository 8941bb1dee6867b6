// Package runcmd implements dht run, which passes keys to a program as its environment variables.
//
// Without --restart, the program replaces this process; see run.go. With --restart, three parts work together:
//
//   - A [follower] reads the keys again whenever they may have changed.
//   - A [supervisor] starts and stops the program, and passes signals on to it.
//   - A [fallback] decides which variables the next start gets, so that a wrong value leaves the program serving.
package runcmd
