package core

import (
	"math"
	"time"

	"github.com/concord-kv/concord/internal/sys/bounds"
)

// pipeline tracks the batches of requests that wait for their round trip, and decides how large
// the next batch must be to start before they end. A batch is a log entry, a forwarded group of
// commands, or a group of reads.
//
// Waiting saves messages and syncs, but costs up to a round trip. A few callers therefore never
// wait. The requests of many callers are divided into one batch per batchInterval of the round
// trip. That needs no timer, and keeps the batches large if the members are close together.
type pipeline struct {
	batches []sentBatch // oldest first
	count   int         // of the requests in batches
	bytes   int64       // of the requests in batches
	// load estimates the number of callers. It is the maximum of count, and falls with each batch.
	load int
	// roundTrip is the shortest recent duration of a batch, or 0. An average would mistake an
	// overloaded processor for distance, and smaller batches would then add to the load.
	roundTrip, measuredAt int64
}

type sentBatch struct {
	number uint64 // rises with each batch
	count  int
	bytes  int64
	sentAt int64
}

const (
	fewCallers      = 8
	batchInterval   = time.Millisecond
	roundTripMemory = 10 * time.Second // after this time, a longer round trip replaces the shortest
)

// maxPipelined limits the number of batches in a pipeline.
const maxPipelined = 128

func (p *pipeline) add(b sentBatch) {
	p.batches = append(p.batches, b)
	p.count += b.count
	p.bytes += b.bytes
	p.load = max(p.count, p.load*15/16)
}

// finish removes the batches up to the given number.
func (p *pipeline) finish(number uint64, now int64) {
	for len(p.batches) > 0 && p.batches[0].number <= number {
		b := p.batches[0]
		p.batches = p.batches[1:]
		p.count -= b.count
		p.bytes -= b.bytes
		took := max(now-b.sentAt, 1)
		isOutdated := p.roundTrip == 0 || now-p.measuredAt > int64(roundTripMemory)
		if took <= p.roundTrip || isOutdated {
			p.roundTrip = took
			p.measuredAt = now
		}
	}
}

// minBatch returns how many requests the next batch needs to start now, or math.MaxInt if it must
// wait for an earlier one.
func (p *pipeline) minBatch() int {
	// Aim at half of the limit, so that a rising load does not reach it.
	depth := int(min(p.roundTrip/int64(batchInterval), int64(maxPipelined/2)))
	switch {
	case len(p.batches) == 0:
		return 1
	case len(p.batches) >= bounds.PipelinedEntries.Or(maxPipelined):
		return math.MaxInt
	case p.load <= fewCallers:
		return 1
	case depth == 0:
		return math.MaxInt
	}
	return max(1, p.load/depth)
}
