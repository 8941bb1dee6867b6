package doctor

import (
	"strings"
	"testing"

	"dht/configs"
)

// A machine that has lost its cluster file must not pass for a healthy one.
func TestFile_NamesTheBuiltInExample(t *testing.T) {
	c, err := configs.Load("")
	if err != nil {
		t.Fatal(err)
	}
	m := &Machine{Config: c, Nodes: c.Nodes}
	if got := m.file(); len(got) != 1 || !strings.HasPrefix(got[0].Says, "no cluster file was found") {
		t.Errorf("got %+v, want one finding that says that there is no cluster file", got)
	}
}
