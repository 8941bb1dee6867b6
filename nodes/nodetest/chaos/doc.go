// Package chaos tests clusters of real processes under faults. It kills, pauses and partitions nodes while clients use
// every protocol, and checks their replies with package sim. It consists only of tests.
package chaos
