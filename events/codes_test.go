package events_test

import (
	"errors"
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"slices"
	"strconv"
	"strings"
	"testing"

	"dht/events"
)

// wantCodes is a compatibility promise: scripts depend on the exit statuses, and programs on the other columns.
const wantCodes = `
not-found      3   404  NOTFOUND      error       key not found
refused        4   409  REFUSED       error       refused
superseded     4   409  SUPERSEDED    superseded  a newer version exists
owner-offline  5   503  OWNEROFFLINE  error       owner offline
unknown        5   504  UNKNOWN       error       outcome unknown
unreachable    5   503  UNREACHABLE   error       no answer
corrupt        1   500  CORRUPT       corrupt     corrupt
bad-request    2   400  ERR           error       bad request
too-large      1   413  TOOLARGE      error       too large
clock-ahead    4   409  CLOCKAHEAD    error       clock ahead of the node's
late           4   409  LATE          error       too late
stale-map      4   409  STALEMAP      stale-map   another cluster map is in force
busy           4   503  TRYAGAIN      busy        busy
readonly       4   503  READONLY      readonly    node is read-only: its disk takes no writes
stopped        1   503  STOPPED       error       node has stopped writing
name-taken     1   500  NAMETAKEN     error       name already taken
wrong-folder   1   500  WRONGFOLDER   error       wrong data directory
wrong-cluster  4   500  WRONGCLUSTER  error       wrong cluster
locked         1   500  LOCKED        error       already in use
not-number     1   409  ERR           error       not a number
config         1   500  CONFIG        error       config
usage          2   400  USAGE         error       usage
interrupted    130 500  INTERRUPTED   error       interrupted
internal       1   500  ERR           error       internal
of-tomorrow    1   500  OFTOMORROW    error       of-tomorrow
`

func TestCode_Mappings(t *testing.T) {
	got := "\n"
	for _, name := range append(constants(t, "errors.go", "Code"), "of-tomorrow") {
		c := events.Code(name)
		got += fmt.Sprintf("%-14s %-3d %-4d %-13s %-11s %s\n", name, c.ExitStatus(), c.HTTPStatus(), c.RESPWord(), c.Status(), c.Error())
	}
	if got != wantCodes {
		t.Errorf("got%s\nwant%s", got, wantCodes)
	}
}

func TestCode_OfErrorStatuses(t *testing.T) {
	notErrors := []events.Status{events.StatusStored, events.StatusNotStored, events.StatusFound, events.StatusAbsent,
		events.StatusDeleted,
		events.StatusUnchanged, events.StatusLeft, events.StatusListed, events.StatusSilent,
		events.StatusError} // StatusError carries its code separately
	for _, name := range constants(t, "op.go", "Status") {
		s := events.Status(name)
		code := s.Code()
		switch {
		case slices.Contains(notErrors, s) && code != "":
			t.Errorf("status %s has code %s, want none", s, code)
		case !slices.Contains(notErrors, s) && code.Status() != s:
			t.Errorf("status %s has code %q, which maps back to status %s", s, code, code.Status())
		}
	}
}

// constants returns the values of all constants of the given type that file declares.
func constants(t *testing.T, file, kind string) (values []string) {
	t.Helper()
	f, err := parser.ParseFile(token.NewFileSet(), file, nil, 0)
	if err != nil {
		t.Fatal(err)
	}
	ast.Inspect(f, func(n ast.Node) bool {
		spec, ok := n.(*ast.ValueSpec)
		if !ok {
			return true
		}
		if of, ok := spec.Type.(*ast.Ident); ok && of.Name == kind && len(spec.Values) == 1 {
			value, err := strconv.Unquote(spec.Values[0].(*ast.BasicLit).Value)
			if err != nil {
				t.Fatal(err)
			}
			values = append(values, value)
		}
		return true
	})
	if len(values) < 10 {
		t.Fatalf("only %d constants of type %s in %s: %s", len(values), kind, file, strings.Join(values, " "))
	}
	return values
}

// A node may send the full text of an error, or only the part after the code's own text. Err accepts both.
func TestAnswer_Err(t *testing.T) {
	const want = "owner offline: mac did not answer"
	for _, text := range []string{want, "mac did not answer"} {
		a := events.Answer{Code: events.ErrOwnerOffline, Error: text}
		if err := a.Err(); !errors.Is(err, events.ErrOwnerOffline) || err.Error() != want {
			t.Errorf("Err() with text %q = %v, want ErrOwnerOffline with its text exactly once", text, err)
		}
	}
	if err := new(events.Answer).Err(); err != nil {
		t.Errorf("Err() without a code = %v, want nil", err)
	}
}
