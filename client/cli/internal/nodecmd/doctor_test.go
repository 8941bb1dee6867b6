package nodecmd

import (
	"strings"
	"testing"

	"dht/client/cli/doctor"
	"dht/client/dhttest"
	"dht/configs"
	"dht/events"
)

// An application is named only if the disk is nearly full, and its data is a noticeable part of the disk.
func TestLargeApplications_Disk(t *testing.T) {
	c := dhttest.NewCluster(t, 1).Client()
	for key, size := range map[string]int{"redis-app-blog/0/k": 1000, "redis-app-shop/0/k": 100_000} {
		if _, err := c.Put(t.Context(), []byte(key), make([]byte, size)); err != nil {
			t.Fatal(err)
		}
	}
	status, err := c.Status(t.Context())
	if err != nil {
		t.Fatal(err)
	}

	for _, test := range []struct {
		name  string
		disk  events.Disk
		named bool
	}{
		{"filled by the application", events.Disk{Size: 200_000, Free: 1000}, true},
		{"half empty", events.Disk{Size: 200_000, Free: 100_000}, false},
		{"filled by other files", events.Disk{Size: 1 << 30, Free: 1000}, false},
	} {
		status[0].Info.Disk = test.disk
		got := largeApplications(t.Context(), c, &doctor.Machine{Config: &configs.Config{}, Status: status})
		named := len(got) == 1 && strings.HasSuffix(got[0].Says, "short of disk space: the application shop uses most")
		if named != test.named || !named && len(got) > 0 {
			t.Errorf("%s: got %v, want the application shop named: %t", test.name, got, test.named)
		}
	}
}
