package machine

import (
	"slices"

	"github.com/concord-kv/concord/kv"
)

// Members save the results of requests, so that they can answer a retry without executing it again.
// These constants limit the saved results.
const (
	// windowSlots is the maximum number of request results that are kept per client, to answer
	// retries. The results with the highest sequence numbers are kept.
	windowSlots = 64
	// resultLifetime is how long the result of a request is kept to answer retries, in milliseconds
	// of cluster time.
	resultLifetime = 5 * 60_000
	// maxRequestClients limits the number of clients whose request IDs are remembered. At the
	// limit, a new client evicts the least recently active one. A client that was active within
	// resultLifetime is never evicted. Each client uses about 200 bytes, plus its stored results.
	maxRequestClients = 100_000
	// maxTotalResultBytes limits the total size of the results that are saved to answer retried
	// requests. Above the limit, the results of the least recently active clients are discarded.
	// Retries of those requests are then rejected.
	maxTotalResultBytes = 128 << 20
	// maxResultBytes is the maximum size of a retained result. If the result was larger, a
	// repeated request returns an error and does not run again.
	maxResultBytes = 64 << 10
	// slotBytes is the size of the type slot in bytes.
	slotBytes = 64
	// maxSmallResultBytes is the maximum size of a saved request result that is stored inline, in
	// the slot struct. The result of a put has 16 to 25 bytes.
	maxSmallResultBytes = 31
	// maxExpiredPerEntry limits the time to apply one log entry. Each log entry discards the
	// expired results of at most this many clients.
	maxExpiredPerEntry = 1024
)

// requestResults retains the results of transactions that have a request ID. A retry of such
// a transaction returns the retained result instead of running again.
//
// Clients have numbers from 1 on. They form a ring in the order of their last results;
// number 0 is its start and end. Clients whose results were discarded come first, because
// whole windows are discarded, oldest first.
//
// The contents depend only on the applied entries. Client numbers and epochs can differ
// between members, but do not affect any result.
type requestResults struct {
	byID map[[16]byte]int32
	// The recent request results of each client, indexed by client number. Modify them only through
	// writableWindow, because a snapshot may still be reading them.
	windows []*window
	// ring orders the clients by their last activity. It is indexed by client number.
	ring []ringLinks
	// oldestWithResults is the number of the least recently active client whose request results are
	// still retained; 0 means none.
	oldestWithResults int32
	lastFound         int32 // the result of the last clientNumber, or 0
	bytes             int64 // total size of all windows
	recorded          uint64
	epoch             uint64 // incremented by each copy
	buf               []byte // for encoding
	// maxBytes and maxClients limit the stored request results. They are fields only so that tests
	// can override maxTotalResultBytes and maxRequestClients.
	maxBytes   int64
	maxClients int
}

// ringLinks is a client's element in a circular linked list of all clients, which is sorted by the
// time of their last request. older and newer are the indexes of the neighbors in that list.
type ringLinks struct{ older, newer int32 }

// window contains the results of one client's recent requests, to answer repeated requests.
type window struct {
	id [16]byte
	// These fields are request sequence numbers:
	//   - floor: requests up to this number are rejected, because their results may have been
	//     discarded.
	//   - highest: the largest number applied so far.
	floor, highest uint64
	lastUpdate     kv.Time // when the last result was recorded
	updateNumber   uint64  // requestResults.recorded at that time
	// slots stores the result of a request at the index (sequence number % len(slots)). The length
	// is 0 or a power of two, and doubles when two retained results need the same slot.
	slots []slot
	bytes int64  // size of the slots and of the large results
	epoch uint64 // requestResults.epoch when the window was created
}

// slot stores the encoded result of one request. It fills one cache line of 64 bytes.
type slot struct {
	seq  uint64 // 0 if the slot is empty
	time kv.Time
	// This string holds the result only if it does not fit into the array below.
	large    string
	smallLen uint8
	small    [maxSmallResultBytes]byte
}

func (s *slot) data() string {
	if s.large != "" {
		return s.large
	}
	return string(s.small[:s.smallLen])
}

func newRequestResults() *requestResults {
	return &requestResults{
		byID:    map[[16]byte]int32{},
		windows: make([]*window, 1), ring: make([]ringLinks, 1),
		maxBytes: maxTotalResultBytes, maxClients: maxRequestClients,
	}
}

func (r *requestResults) clientCount() int { return len(r.windows) - 1 }

// copy returns a shallow copy of r for a snapshot: it copies only one pointer per client.
func (r *requestResults) copy() *requestResults {
	r.epoch++
	return &requestResults{windows: slices.Clone(r.windows)}
}

// writableWindow returns the window of a client, which the caller may modify. If a snapshot may use
// the same window, writableWindow first replaces it by a copy.
func (r *requestResults) writableWindow(client int32) *window {
	w := r.windows[client]
	if w.epoch != r.epoch {
		own := *w
		own.slots = slices.Clone(w.slots)
		own.epoch = r.epoch
		w = &own
		r.windows[client] = w
	}
	return w
}

// clientNumber returns the index of a client in r.windows, or 0 for an unknown client.
func (r *requestResults) clientNumber(id *[16]byte) int32 {
	if c := r.lastFound; c != 0 && r.windows[c].id == *id {
		return c
	}
	c := r.byID[*id]
	if c != 0 {
		r.lastFound = c
	}
	return c
}

// find returns the stored result of a retried request, or nil if the request is new. After an
// error, the request must not run.
func (r *requestResults) find(id kv.RequestID, now kv.Time) (*kv.TxnResult, error) {
	c := r.clientNumber(&id.Client)
	if c == 0 {
		// If the table is full, a new client evicts the least recently active one. Refuse this
		// while that client may still retry a request. With its results evicted, the retry would
		// run a second time.
		oldest := r.ring[0].newer
		full := r.clientCount() >= r.maxClients
		if full && now-r.windows[oldest].lastUpdate < resultLifetime {
			return nil, kv.ErrTooManyClients
		}
		return nil, nil
	}
	w := r.windows[c]
	if id.Seq <= w.floor {
		// The request may already have run, but its result is no longer stored.
		return nil, kv.ErrRequestTooOld
	}
	if len(w.slots) == 0 {
		return nil, nil
	}
	s := w.slot(id.Seq)
	switch {
	case s.seq != id.Seq:
		return nil, nil
	case now-s.time >= resultLifetime:
		return nil, kv.ErrRequestTooOld
	}
	return decodeResult(s.data())
}

// highest returns the highest request sequence number that id.Client has used, or 0 for an unknown
// client.
func (r *requestResults) highest(id kv.RequestID) uint64 {
	if c := r.clientNumber(&id.Client); c != 0 {
		return r.windows[c].highest
	}
	return 0
}

// record retains the result of a new request and adds it to the state hash.
func (r *requestResults) record(id kv.RequestID, now kv.Time, result *kv.TxnResult, h *runningHash) {
	c := r.clientNumber(&id.Client)
	if c == 0 {
		c = r.addClient(id.Client)
	}
	r.buf = encodeResult(r.buf[:0], result)
	data := r.buf
	if len(data) > maxResultBytes {
		data = encodeTooLarge(nil, result)
		r.buf = nil // release the memory of a large result
	}
	h.bytes(id.Client[:])
	h.mix(id.Seq, uint64(len(data)))
	w := r.writableWindow(c)
	r.bytes -= w.bytes
	w.put(id.Seq, now, data)
	r.bytes += w.bytes
	r.recorded++
	w.lastUpdate = now
	w.updateNumber = r.recorded
	r.moveToNewest(c)
	for r.bytes > r.maxBytes && r.oldestWithResults != 0 {
		r.discardOldest()
	}
}

func (w *window) slot(seq uint64) *slot { return &w.slots[seq&uint64(len(w.slots)-1)] }

func (w *window) needsMoreSlots(seq uint64) bool {
	if len(w.slots) == 0 {
		return true
	}
	slotInUse := w.slot(seq).seq > w.floor
	return slotInUse && len(w.slots) < windowSlots
}

// put stores the encoded result of the request seq.
func (w *window) put(seq uint64, now kv.Time, data []byte) {
	if seq > w.highest {
		w.highest = seq
		if seq > windowSlots {
			w.floor = max(w.floor, seq-windowSlots)
		}
	}
	for w.needsMoreSlots(seq) {
		w.grow()
	}
	s := w.slot(seq)
	w.bytes -= int64(len(s.large))
	s.seq = seq
	s.time = now
	if len(data) <= maxSmallResultBytes {
		s.large = ""
		s.smallLen = uint8(copy(s.small[:], data))
		return
	}
	s.large = string(data)
	s.smallLen = 0
	w.bytes += int64(len(data))
}

// grow doubles the number of slots for the client's request results. It discards the results with a
// sequence number <= w.floor.
func (w *window) grow() {
	old := w.slots
	w.slots = make([]slot, max(1, 2*len(old)))
	w.bytes = int64(len(w.slots)) * slotBytes
	for i := range old {
		if s := &old[i]; s.seq > w.floor {
			*w.slot(s.seq) = *s
			w.bytes += int64(len(s.large))
		}
	}
}

// addClient starts tracking the request results of a new client, and returns its index in
// r.windows. If there are already r.maxClients clients, it evicts the least recently active one.
// [requestResults.find] has already checked that this eviction is allowed.
func (r *requestResults) addClient(id [16]byte) int32 {
	w := &window{id: id, epoch: r.epoch}
	oldest := r.ring[0].newer
	if r.clientCount() < r.maxClients {
		return r.appendWindow(w)
	}
	if oldest == r.oldestWithResults {
		r.discardOldest()
	}
	delete(r.byID, r.windows[oldest].id)
	r.windows[oldest] = w
	r.byID[id] = oldest
	return oldest
}

// appendWindow appends w, the request results of a new client, to r.windows and returns its index.
// The caller must then call moveToNewest.
func (r *requestResults) appendWindow(w *window) int32 {
	c := int32(len(r.windows))
	r.windows = append(r.windows, w)
	r.ring = append(r.ring, ringLinks{older: c, newer: c})
	r.byID[w.id] = c
	return c
}

func (r *requestResults) moveToNewest(client int32) {
	l := &r.ring[client]
	if r.oldestWithResults == client {
		r.oldestWithResults = l.newer
	}
	r.ring[l.older].newer = l.newer
	r.ring[l.newer].older = l.older
	newest := r.ring[0].older
	*l = ringLinks{older: newest}
	r.ring[newest].newer = client
	r.ring[0].older = client
	if r.oldestWithResults == 0 {
		r.oldestWithResults = client
	}
}

// expire discards the retained request results of clients that have been inactive for at least
// [resultLifetime]. One call handles at most limit clients.
func (r *requestResults) expire(now kv.Time, limit int) {
	for ; limit > 0 && r.oldestWithResults != 0; limit-- {
		inactive := now - r.windows[r.oldestWithResults].lastUpdate
		if inactive < resultLifetime {
			return
		}
		r.discardOldest()
	}
}

// discardOldest discards the results of the client that was inactive for the longest time.
func (r *requestResults) discardOldest() {
	w := *r.windows[r.oldestWithResults]
	r.bytes -= w.bytes
	w.floor = w.highest // a late retry is rejected, and does not run a second time
	w.slots = nil
	w.bytes = 0
	w.epoch = r.epoch
	r.windows[r.oldestWithResults] = &w
	r.oldestWithResults = r.ring[r.oldestWithResults].newer
}
