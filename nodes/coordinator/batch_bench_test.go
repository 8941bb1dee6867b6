package coordinator_test

import (
	"testing"

	"dht/events"
	"dht/nodes/nodetest"
)

// BenchmarkBatch measures a pipeline of 16 requests for two nodes.
//
//	go test ./nodes/coordinator -run '^$' -bench Batch -benchmem
func BenchmarkBatch(b *testing.B) {
	batch := newFixture(b, nodetest.NewCluster(b, nodetest.Three(1, 1))).batch()
	for _, op := range []events.Op{events.OpPut, events.OpGet} {
		b.Run(string(op), func(b *testing.B) {
			b.ReportAllocs()
			for b.Loop() {
				for i := range 16 {
					r := events.Request{Key: []byte("l")}
					if i%2 == 1 {
						r.Key = []byte("m")
					}
					batch.Submit(op, r)
				}
				batch.Wait()
				for i := range 16 {
					if _, err := batch.Outcome(i); err != nil {
						b.Fatal(err)
					}
				}
				batch.Reset()
			}
		})
	}
}
