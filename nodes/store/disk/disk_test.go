package disk

import (
	"path/filepath"
	"testing"
)

func TestMeasure(t *testing.T) {
	dir := t.TempDir()
	if u := Measure(dir); u.Free <= 0 || u.Free > u.Size {
		t.Errorf("a writable directory has %+v", u)
	}
	if u := Measure(filepath.Join(dir, "missing", "too")); u != (Usage{}) {
		t.Errorf("a missing directory has %+v", u)
	}
}
