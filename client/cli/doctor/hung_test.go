package doctor

import (
	"strings"
	"testing"
	"testing/synctest"
)

func TestDisk_HungDiskDoesNotHangDoctor(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d, err := unlessHung(func() (disk, error) {
			<-t.Context().Done()
			return disk{}, nil
		})
		if f := checkDisk("pi", "data", d, err); f.Level != Bad || !strings.Contains(f.Says, "has not completed") {
			t.Errorf("got %+v, want a finding that the disk hangs", f)
		}
	})
}
