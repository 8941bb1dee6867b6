package disk

import (
	"path/filepath"
	"testing"
)

func TestMeasure(t *testing.T) {
	dir := t.TempDir()
	if u := Measure(dir); u.Free <= 0 || u.Free > u.Size {
		t.Errorf("Measure of a writable directory = %+v, want some free space", u)
	}
	if u := Measure(filepath.Join(dir, "missing", "too")); u != (Usage{}) {
		t.Errorf("Measure of a missing directory = %+v, want zero", u)
	}
}
