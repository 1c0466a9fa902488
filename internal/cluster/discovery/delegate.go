package discovery

import (
	"encoding/binary"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/memberlist"

	"github.com/concord-kv/concord/internal/sys/backoff"
)

// delegate implements [memberlist.Delegate]. memberlist calls its methods concurrently,
// and they must not block.
type delegate struct{ g *gossip }

// NodeMeta returns nothing, because an announcement can be larger than the 512 bytes that
// memberlist allows.
func (delegate) NodeMeta(int) []byte { return nil }

// GetBroadcasts returns queued announcements that memberlist sends to other processes.
func (d delegate) GetBroadcasts(overhead, limit int) [][]byte {
	return d.g.queue.GetBroadcasts(overhead, limit)
}

func (d delegate) NotifyMsg(b []byte) { d.g.receive(b) }

// LocalState returns the announcements of all known processes, for a full state exchange.
func (d delegate) LocalState(bool) []byte {
	var out []byte
	if self, ok := d.g.registry.current(); ok && self.validate() == nil {
		out = appendText(out, string(appendRelayed(nil, self, 0)))
	}
	now := time.Now()
	for _, s := range d.g.registry.listProcesses() {
		out = appendText(out, string(appendRelayed(nil, s.Announcement, now.Sub(s.LastSeen))))
	}
	return out
}

// MergeRemoteState learns about other processes from a gossip peer. b is the result of that peer's
// LocalState: an encoded list of [Announcement] values.
func (d delegate) MergeRemoteState(b []byte, _ bool) {
	for _, relayed := range decodeState(b) {
		d.g.receive(relayed)
	}
}

const maxRelayedSize = maxAnnouncementSize + binary.MaxVarintLen64

// appendRelayed appends the announcement of another process to b, together with its age (a uvarint,
// in milliseconds). The age is the time since anyone last heard directly from that process. It lets
// an old announcement expire even if processes keep forwarding it.
func appendRelayed(b []byte, a Announcement, age time.Duration) []byte {
	return a.append(binary.AppendUvarint(b, uint64(max(age.Milliseconds(), 0))))
}

func decodeRelayed(b []byte) (a Announcement, age time.Duration, err error) {
	r := decoder{rest: b}
	n := r.length(int(expireAfter / time.Millisecond))
	if r.failed {
		return a, 0, fmt.Errorf("a discovery announcement that another process relayed is incomplete or older than %v", expireAfter)
	}
	a, err = decodeAnnouncement(r.rest)
	return a, time.Duration(n) * time.Millisecond, err
}

// decodeState splits the result of LocalState into encoded announcements. It stops at the
// first invalid one.
func decodeState(b []byte) (items [][]byte) {
	r := decoder{rest: b}
	for len(r.rest) > 0 && len(items) <= maxProcesses {
		item := r.take(r.length(maxRelayedSize))
		if r.failed {
			break
		}
		items = append(items, item)
	}
	return items
}

func (g *gossip) receive(relayed []byte) {
	if a, age, err := decodeRelayed(relayed); err == nil {
		g.registry.observe(a, g.name(), "", age)
	}
}

// broadcast queues an announcement for all processes. An older announcement of the same
// process is removed from the queue.
func (g *gossip) broadcast(a Announcement, age time.Duration) {
	if a.validate() != nil {
		return
	}
	g.queue.QueueBroadcast(gossipBroadcast{id: a.ID, data: appendRelayed(nil, a, age)})
	g.queue.Prune(maxProcesses)
}

type gossipBroadcast struct {
	id   uint64
	data []byte
}

// Name returns the ID of the announced process. memberlist replaces a queued broadcast when a new
// one has the same name.
func (m gossipBroadcast) Name() string                          { return fmt.Sprintf("%016x", m.id) }
func (m gossipBroadcast) Invalidates(memberlist.Broadcast) bool { return false }
func (m gossipBroadcast) Message() []byte                       { return m.data }
func (m gossipBroadcast) Finished()                             {}

// joiner starts gossip with known processes that do not gossip with this process yet.
type joiner struct {
	list     *memberlist.Memberlist
	problems *problems
	ended    func() bool
	wg       sync.WaitGroup
	running  chan struct{} // limits concurrent attempts

	mu      sync.Mutex
	retries map[string]retry // by address
}

type retry struct {
	at    time.Time
	pause time.Duration
}

// join tries to start gossip with the processes at addrs and does not wait for the
// results. After a failure it skips the address until the next attempt is due.
func (j *joiner) join(addrs []string) {
	j.problems.retain("gossip", func(addr string) bool { return slices.Contains(addrs, addr) })
	j.mu.Lock()
	defer j.mu.Unlock()
	for addr := range j.retries { // the order does not matter
		if !slices.Contains(addrs, addr) {
			delete(j.retries, addr)
		}
	}
	rand.Shuffle(len(addrs), func(a, b int) { addrs[a], addrs[b] = addrs[b], addrs[a] })
	for _, addr := range addrs {
		last := j.retries[addr]
		if time.Now().Before(last.at) {
			continue
		}
		select {
		case j.running <- struct{}{}:
		default:
			return
		}
		pause := backoff.Next(last.pause, firstRetry, lastRetry)
		j.retries[addr] = retry{at: time.Now().Add(jitter(pause)), pause: pause}
		j.wg.Go(func() {
			defer func() { <-j.running }()
			_, err := j.list.Join([]string{addr})
			if err != nil && j.ended() {
				return // canceled, not failed
			}
			if first := errors.Unwrap(err); first != nil { // the list has one element
				err = first
			}
			j.problems.report("gossip", addr, err)
		})
	}
}
