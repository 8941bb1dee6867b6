package app

import (
	"errors"
	"path"
	"testing"
)

func TestErrorText_CutsPartsOfAnArgument(t *testing.T) {
	const arg = "first\nabc//defghijklmnopqrstuvwxyz0123456789\nconnection refused"
	a := &App{Arguments: []string{arg}}
	for message, want := range map[string]string{
		"open " + path.Clean(arg) + ": no such file": "open first…: no such file",
		"unknown host " + path.Base(arg):             "unknown host …",
		"put first: connection refused":              "put first: connection refused",
	} {
		if got := a.ErrorText(errors.New(message)); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}
