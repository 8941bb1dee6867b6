package events

import (
	"math/bits"
	"time"
)

// Load counts what a node has answered since it started. The difference between two such counts gives rates; see
// [Load.Since].
type Load struct {
	Requests map[Op]map[Status]int64 `json:"requests,omitempty"` // entries answered
	Took     map[Op]Histogram        `json:"took,omitempty"`     // latency of those that this node executed

	// Beside counts the gets in Requests that another node counts too. With several copies, several owners answer the
	// same get. Subtract Beside when summing over nodes, to count each client request once.
	Beside int64 `json:"beside,omitempty"`
}

// Since returns the difference between l and earlier. If the node restarted in between, it counts from the restart.
func (l Load) Since(earlier Load) Load {
	since := Load{Requests: map[Op]map[Status]int64{}, Took: map[Op]Histogram{},
		Beside: growth(l.Beside, earlier.Beside)}
	for op, counts := range l.Requests {
		since.Requests[op] = map[Status]int64{}
		for status, n := range counts {
			since.Requests[op][status] = growth(n, earlier.Requests[op][status])
		}
	}
	for op, h := range l.Took {
		since.Took[op] = h.since(earlier.Took[op])
	}
	return since
}

// growth returns by how much a counter has grown. A lower count means that the node has restarted and counts from 0.
func growth(now, before int64) int64 {
	if now < before {
		return now
	}
	return now - before
}

// Histogram counts durations in exponential buckets, two per power of two, from 256 ns to 17 s.
type Histogram struct {
	Counts []int64 `json:"counts"` // by [BucketOf]; zeros at the end may be left out
	SumNS  int64   `json:"sum_ns"`
}

const (
	shortest = 8  // 256 ns, as a power of two
	octaves  = 26 // powers of two, up to 17 s

	// Buckets is the number of buckets: one below 256 ns, two for each power of two, and a last one without an upper
	// bound.
	Buckets = 1 + 2*octaves + 1
)

// BucketOf returns the bucket that counts d.
func BucketOf(d time.Duration) int {
	if d < 1<<shortest {
		return 0
	}

	// The highest bit gives the power of two, and the next one the half of that range.
	n := bits.Len64(uint64(d))
	upperHalf := int(d>>(n-2)) & 1
	return min(1+2*(n-1-shortest)+upperHalf, Buckets-1)
}

// BucketBound returns the exclusive upper bound of bucket i. Durations in the last bucket may exceed it.
func BucketBound(i int) time.Duration {
	octave := time.Duration(1) << (shortest + i/2)
	if i%2 == 1 {
		return octave * 3 / 2
	}
	return octave
}

// Count returns the number of samples.
func (h Histogram) Count() (n int64) {
	for _, c := range h.Counts {
		n += c
	}
	return n
}

// Quantile estimates the q-quantile with an error below 50%. It returns 0 for an empty histogram.
func (h Histogram) Quantile(q float64) time.Duration {
	rank := q * float64(h.Count())
	below := 0.0
	for i, c := range h.Counts {
		if c == 0 || below+float64(c) < rank {
			below += float64(c)
			continue
		}

		// The samples are assumed to be spread evenly over their bucket.
		lower := time.Duration(0)
		if i > 0 {
			lower = BucketBound(i - 1)
		}
		return lower + time.Duration((rank-below)/float64(c)*float64(BucketBound(i)-lower))
	}
	return 0
}

// Plus returns the sum of two histograms.
func (h Histogram) Plus(other Histogram) Histogram {
	if len(h.Counts) < len(other.Counts) {
		h, other = other, h
	}
	sum := Histogram{Counts: append([]int64(nil), h.Counts...), SumNS: h.SumNS + other.SumNS}
	for i, c := range other.Counts {
		sum.Counts[i] += c
	}
	return sum
}

func (h Histogram) since(earlier Histogram) Histogram {
	if h.Count() < earlier.Count() {
		// The node has restarted.
		return h
	}

	since := Histogram{Counts: append([]int64(nil), h.Counts...), SumNS: h.SumNS - earlier.SumNS}
	for i, c := range earlier.Counts {
		if i < len(since.Counts) {
			since.Counts[i] -= c
		}
	}
	return since
}
