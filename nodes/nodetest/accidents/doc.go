// Package accidents tests that lost data is never served as an empty store, and that dht does not reassure its owner
// without evidence. It draws the accidents of a household, such as an absent disk or a restored directory, and lets
// them happen to real nodes. It consists only of tests.
//
// The clusters have one to three machines and a leaf, and are built with init, invite and join, on loopback and without
// root. A seed draws which disks and machines fail, but not the timing. Disks are absent or damaged, directories are
// restored from backups, and machines crash during a drain. accidents_test.go lists what must hold after each event,
// and after each verdict of dht status and dht drain.
//
// onecopy_test.go draws nothing. It pairs each trouble of one node with each command that its owner may then run.
package accidents
