package app

import (
	"os"
	"path/filepath"
)

// StartedByLinker reports whether Android's dynamic linker has started this program, as it does in Google Play's
// Termux. Such a process cannot execute the programs that the user has installed.
func StartedByLinker() bool {
	self, _ := os.Executable()
	return isLinker(self)
}

func isLinker(executable string) bool {
	name := filepath.Base(executable)
	return name == "linker" || name == "linker64"
}

// Args returns the arguments of this process, without the program's name.
func Args() []string {
	self, _ := os.Executable()
	return userArgs(self, os.Args[1:])
}

// userArgs removes the program's path, which Android's linker receives as its first argument.
func userArgs(executable string, args []string) []string {
	if isLinker(executable) && len(args) > 0 && filepath.IsAbs(args[0]) {
		return args[1:]
	}
	return args
}
