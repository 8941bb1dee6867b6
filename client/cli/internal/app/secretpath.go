package app

import (
	"errors"
	"os"
	"regexp"
)

// secretText matches PEM, a credentials file, or a long run of base64, with which a seed and a JWT begin.
var secretText = regexp.MustCompile(`-----|\n|^["'\s]*[\w+=-][\w+=/-]{39,}`)

// MayBeSecret reports whether the value of a variable that should name a file may be the contents of that file instead.
// CI systems pass secrets in that way. Such a value must not be printed or saved.
func MayBeSecret(value string) bool {
	_, err := os.Stat(value)
	return err != nil && secretText.MatchString(value)
}

// errNotAPath replaces the error of a file whose name [MayBeSecret].
var errNotAPath = errors.New("its value looks like the contents of a file, but must be the file's path")
