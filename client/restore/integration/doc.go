// Package integration tests package restore on real clusters. It consists only of tests.
//
// They import packages that depend on restore. Beside the internal tests of restore, Go would compile those again.
package integration
