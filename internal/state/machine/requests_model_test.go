package machine

import (
	"bufio"
	"bytes"
	"errors"
	"fmt"
	"slices"
	"sync"
	"testing"

	"github.com/concord-kv/concord/kv"
)

// requestModel is a simple implementation of requestResults. Its clients are sorted by their last
// results.
type requestModel struct {
	clients    []*modelClient
	maxClients int
	maxBytes   int64
}

type modelClient struct {
	id             [16]byte
	floor, highest uint64
	lastUpdate     kv.Time
	slots          uint64
	results        map[uint64]modelResult
}

type modelResult struct {
	time       kv.Time
	result     *kv.TxnResult
	largeBytes int64 // 0 if the result fits into a slot
}

func (m *requestModel) clientIndex(id [16]byte) int {
	return slices.IndexFunc(m.clients, func(c *modelClient) bool { return c.id == id })
}

func (m *requestModel) find(id kv.RequestID, now kv.Time) (*kv.TxnResult, error) {
	i := m.clientIndex(id.Client)
	if i < 0 {
		if len(m.clients) == m.maxClients && now-m.clients[0].lastUpdate < resultLifetime {
			return nil, kv.ErrTooManyClients
		}
		return nil, nil
	}
	c := m.clients[i]
	r, ok := c.results[id.Seq]
	if id.Seq <= c.floor || ok && now-r.time >= resultLifetime {
		return nil, kv.ErrRequestTooOld
	}
	return r.result, nil
}

func (m *requestModel) bytes() (sum int64) {
	for _, c := range m.clients {
		sum += int64(c.slots) * slotBytes
		for _, r := range c.results {
			sum += r.largeBytes
		}
	}
	return sum
}

func (m *requestModel) record(id kv.RequestID, now kv.Time, result *kv.TxnResult) {
	c := &modelClient{id: id.Client, results: map[uint64]modelResult{}}
	if i := m.clientIndex(id.Client); i >= 0 {
		c = m.clients[i]
		m.clients = slices.Delete(m.clients, i, i+1)
	} else if len(m.clients) == m.maxClients {
		m.clients = m.clients[1:]
	}
	m.clients = append(m.clients, c)
	c.highest, c.lastUpdate = max(c.highest, id.Seq), now
	if c.highest > windowSlots {
		c.floor = max(c.floor, c.highest-windowSlots)
	}
	c.slots = max(c.slots, 1)
	for seq := range c.results {
		for seq > c.floor && seq%c.slots == id.Seq%c.slots { // two results need the same slot
			c.slots *= 2
			for old := range c.results {
				if old <= c.floor {
					delete(c.results, old)
				}
			}
		}
	}
	for seq := range c.results {
		if seq%c.slots == id.Seq%c.slots {
			delete(c.results, seq)
		}
	}
	r := modelResult{time: now, result: result}
	if size := int64(len(encodeResult(nil, result))); size > maxSmallResultBytes {
		r.largeBytes = size
	}
	c.results[id.Seq] = r
	for i := 0; m.bytes() > m.maxBytes; i++ {
		m.clients[i].discard()
	}
}

func (c *modelClient) discard() {
	c.floor, c.slots, c.results = c.highest, 0, map[uint64]modelResult{}
}

func (m *requestModel) expire(now kv.Time, limit int) {
	for _, c := range m.clients {
		if c.slots > 0 && now-c.lastUpdate >= resultLifetime && limit > 0 {
			c.discard()
			limit--
		}
	}
}

// encode returns the snapshot section.
func (r *requestResults) encode(t testing.TB) []byte {
	var buf bytes.Buffer
	s := sectionWriter{w: bufio.NewWriter(&buf)}
	r.write(&s)
	if err := errors.Join(s.err, s.w.Flush()); err != nil {
		t.Error(err)
	}
	return buf.Bytes()
}

// requestTest makes random requests to requestResults and to the model.
type requestTest struct {
	t        *testing.T
	g        *generator
	r        *requestResults
	model    requestModel
	hash     runningHash
	now      kv.Time
	revision kv.Revision
	highest  map[byte]uint64 // highest sequence number per client
	outcomes map[string]int
}

func (x *requestTest) newResults() *requestResults {
	r := newRequestResults()
	r.maxBytes, r.maxClients = x.model.maxBytes, x.model.maxClients
	return r
}

// requestID returns a random request ID, usually near the highest one of its client.
func (x *requestTest) requestID() kv.RequestID {
	client := byte(1 + x.g.IntN(x.g.IntN(11)+1))
	seq := int64(x.highest[client]) + 1
	switch x.g.IntN(4) {
	case 0:
		seq -= int64(x.g.IntN(70))
	case 1:
		seq += int64(x.g.IntN(4))
	case 2:
		if x.g.IntN(20) == 0 {
			seq += int64(x.g.IntN(200))
		}
	}
	return kv.RequestID{Client: [16]byte{client}, Seq: uint64(max(1, seq))}
}

func (x *requestTest) step() {
	x.now += kv.Time(x.g.IntN(500))
	if x.g.IntN(300) == 0 {
		x.now += kv.Time(x.g.IntN(2 * resultLifetime))
	}
	x.r.expire(x.now, 2)
	x.model.expire(x.now, 2)
	id := x.requestID()
	want, wantErr := x.model.find(id, x.now)
	got, err := x.r.find(id, x.now)
	if !errors.Is(err, wantErr) || diffResults(want, got) != "" {
		x.t.Fatalf("find %v at %d: got %v, %v; want %v, %v", id, x.now, got, err, want, wantErr)
	}
	x.outcomes[fmt.Sprintf("error %v, result %v", wantErr, want != nil)]++
	if want != nil || wantErr != nil {
		return
	}
	x.revision++
	result := &kv.TxnResult{Header: kv.Header{Revision: x.revision, Time: x.now}, Ops: []kv.OpResult{{Kind: kv.OpPut}}}
	if x.g.IntN(3) == 0 {
		result.Ops[0].Prev = []kv.KeyValue{{Key: []byte("k"), Value: bytes.Repeat([]byte{byte(x.revision)}, x.g.IntN(x.g.IntN(1500)+1))}}
	}
	x.r.record(id, x.now, result, &x.hash)
	x.model.record(id, x.now, result)
	x.highest[id.Client[0]] = max(x.highest[id.Client[0]], id.Seq)
}

// restart encodes and decodes the results.
func (x *requestTest) restart() {
	data := x.r.encode(x.t)
	s := sectionReader{r: bufio.NewReader(bytes.NewReader(data))}
	x.r = x.newResults()
	x.r.read(&s)
	if s.err != nil {
		x.t.Fatal(s.err)
	}
	if got := x.r.encode(x.t); !bytes.Equal(got, data) {
		x.t.Fatalf("encoding after a restart: got %x, want %x", got, data)
	}
}

// checkCopy checks on another goroutine that a copy does not change while further requests run.
func (x *requestTest) checkCopy(wg *sync.WaitGroup) {
	copied := x.r.copy()
	want := copied.encode(x.t)
	wg.Go(func() {
		for range 3 {
			if !bytes.Equal(copied.encode(x.t), want) {
				x.t.Error("a copy for a snapshot has changed")
			}
		}
	})
}

// run makes random requests. withSnapshots adds restarts and copies for snapshots.
func (x *requestTest) run(withSnapshots bool) {
	x.r = x.newResults()
	var wg sync.WaitGroup
	defer wg.Wait()
	for i := range 4000 {
		x.step()
		if i%50 == 0 {
			x.r.check(x.t)
		}
		if withSnapshots && i%97 == 0 {
			x.checkCopy(&wg)
		}
		if withSnapshots && i%331 == 0 {
			x.restart()
		}
	}
}

// TestRequestResultsMatchModel also checks that snapshots and restarts do not affect the contents
// and the hash.
func TestRequestResultsMatchModel(t *testing.T) {
	for seed := range uint64(8) {
		t.Run(fmt.Sprint("seed=", seed), func(t *testing.T) {
			t.Parallel()
			newTest := func() *requestTest {
				return &requestTest{t: t, g: newGenerator(seed), model: requestModel{maxClients: 8, maxBytes: 40 << 10}, highest: map[byte]uint64{}, outcomes: map[string]int{}}
			}
			x, undisturbed := newTest(), newTest()
			x.run(true)
			undisturbed.run(false)
			wantEqual(t, "hash with snapshots and restarts", x.hash, undisturbed.hash)
			wantEqual(t, "encoding with snapshots and restarts", x.r.encode(t), undisturbed.r.encode(t))
			if len(x.outcomes) != 4 { // new, retained, too old, too many clients
				t.Errorf("outcomes of find: got %v, want 4 different ones", x.outcomes)
			}
		})
	}
}
