// Package accidents tests that lost data is never served as an empty store, and that dht does not reassure its owner
// without evidence. It draws the accidents of a household, such as an absent disk or a restored directory, and lets
// them happen to real nodes. It consists only of tests.
package accidents
