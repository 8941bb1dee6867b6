package events

import (
	"strings"
	"testing"
)

func TestAuthor_InTransaction(t *testing.T) {
	first := NewTransaction(Version{1}, 2, false)
	second := NewTransaction(Version{2}, 10_000_000, true)
	if first.Keys() != 2 || !first.IsLasting() || second.Keys() != 10_000_000 || second.IsLasting() {
		t.Errorf("the labels are %q and %q", first, second)
	}

	if NewTransaction(Version{2}, 2, false) == first {
		t.Error("two versions give the same label")
	}

	longest := Author(strings.Repeat("k", maxOperation))
	for _, a := range []Author{"", "@ada", "c:1a2b@ada?", "shop:order~7", "shop:a~b.1", longest} {
		if got, label := a.CutTransaction(); got != a || label != "" {
			t.Errorf("%q is cut into %q and %q", a, got, label)
		}

		// A client cannot keep a label of its own choice.
		labelled := a.In(first).In(second)
		got, label := labelled.CutTransaction()
		if got != a || label != second || labelled.Login() != a.Login() || !labelled.Valid() {
			t.Errorf("%q is cut into %q and %q; valid: %v", labelled, got, label, labelled.Valid())
		}
	}
}
