package machine

import (
	"cmp"
	"fmt"
	"runtime"
	"sync"
	"sync/atomic"

	"github.com/concord-kv/concord/internal/layout/keyclass"
	"github.com/concord-kv/concord/internal/state/auth"
	"github.com/concord-kv/concord/internal/state/lease"
	"github.com/concord-kv/concord/internal/state/mvcc"
	"github.com/concord-kv/concord/internal/sys/bounds"
	"github.com/concord-kv/concord/internal/sys/resources"
	"github.com/concord-kv/concord/kv"
)

// Options configures a [Machine]. The zero value is valid.
type Options struct {
	// ExpectedKeys is the number of keys for which memory is reserved; 0 means a small
	// number. It is not a limit.
	ExpectedKeys int
	// LoadGoroutines is the number of goroutines that Restore uses; 0 means one per CPU, if the
	// memory limit permits that.
	LoadGoroutines int
	// ProgramLevel is the feature level of this program; 0 means the constant
	// [ProgramLevel]. Tests set the field to simulate another version.
	ProgramLevel uint32
	// Prefix is an optional key prefix. [Machine.PrefixWritten] reports when a key with this prefix
	// is first written.
	Prefix string
	// MemoryLimit is the memory limit of the process in bytes; 0 means no limit.
	MemoryLimit int64
	// Await blocks until the given condition is true, or until a timeout. The state machine uses it
	// to wait until readers have released memory. It is required if MemoryLimit is set.
	Await func(func() bool)
}

// limitPerLoader is how many bytes of the memory limit allow for one goroutine that loads a
// snapshot. The number of these goroutines is limited because each wastes up to 4 MiB.
const limitPerLoader = 128 << 20

func (o *Options) loadGoroutines() int {
	if o.LoadGoroutines > 0 || o.MemoryLimit == 0 {
		return o.LoadGoroutines
	}
	return min(runtime.GOMAXPROCS(0), max(1, int(o.MemoryLimit/limitPerLoader)))
}

func (o *Options) newStore(maxLoadBytes int64) *mvcc.Store {
	return mvcc.New(mvcc.Options{Keys: o.ExpectedKeys, TightBytes: resources.Budget(o.MemoryLimit).TightData(), MaxLoadBytes: maxLoadBytes})
}

// Position identifies a log entry and says when it was proposed. It is an alias, so that other
// packages can use the same type without importing this one.
type Position = struct {
	Index, Term uint64
	// Both timestamps are in milliseconds:
	//   - Now is from the cluster's monotonic clock. 0 means the same time as the previous entry.
	//   - Wall is the leader's Unix time, or 0 if unknown.
	Now, Wall int64
}

// appliedState contains the values that change with every applied entry.
type appliedState struct {
	index kv.Index
	term  kv.Term
	time  kv.Time
	hash  runningHash
	// writtenBytes is the total size of all key versions ever written. It helps the leader to
	// choose where to compact; see [revisionSamples].
	writtenBytes int64
}

// Machine is the replicated state of one member. Only one goroutine may call
// Bootstrap, AdvanceRevision, Apply, ApplyMembers, Snapshot, Restore, Maintain and
// Close. Any goroutine may call the other methods.
type Machine struct {
	// Set by New, then read only.
	options       Options
	kindLevels    *[256]uint8 // the global kindLevels, except in tests
	prefixWritten chan struct{}
	feed          *Feed // set by OpenFeed; can be nil

	// Owned by the goroutine that applies entries.
	applied  appliedState
	room     memoryCheck
	maxLoad  int64 // see LimitRestore
	requests *requestResults
	uploads  uploads
	recorder recorder
	scratch
	holdsMu bool
	access  accessControl // other goroutines may read access.published
	// unwrittenPrefix is the key prefix that [Machine.PrefixWritten] is waiting for. The first put
	// under that prefix clears it.
	unwrittenPrefix string

	// storeMu guards store and storeReplaced, because Restore replaces them. The
	// goroutine that applies entries may read store without the lock.
	storeMu       sync.RWMutex
	store         *mvcc.Store
	storeReplaced chan struct{} // closed when store is replaced
	loading       chan struct{} // not nil while Restore has closed store early

	// mu guards Machine.shared. A command that changes leases or TTLs holds mu until it has also
	// changed the affected keys. Readers hold mu only for one lookup or copy.
	mu       sync.Mutex
	shared   shared
	expiries []revisionRange // ascending; also guarded by mu

	// Only the goroutine that applies entries writes these fields. Any goroutine may read them.
	config      atomic.Pointer[config]
	clusterTime atomic.Int64 // applied.time
	lastWrite   atomic.Int64 // see LastWrite
	wallOffset  atomic.Int64 // recorder.wall minus applied.time, or 0 if the wall-clock time is unknown
	uploadBytes atomic.Int64 // uploads.reserved
}

// scratch contains memory that commands reuse.
type scratch struct {
	txn          kv.Txn   // the decoded transaction
	outcomes     []bool   // see plan.outcomes
	writes       []*kv.Op // see plan.writes
	verdict      Verdict  // of the current transaction
	keysToDelete [][]byte
	freeResults  []putResult // allocated, but not yet returned
}

// shared is the state that Machine.mu guards.
type shared struct {
	leases    *lease.Table
	history   revisionSamples
	published appliedState // Machine.applied, for readers
	hashes    hashHistory
}

// config is the part of the state that changes rarely. It is immutable; a change replaces it.
type config struct {
	membership
	maintenance
	settings Settings
	history  *History
	backups  kv.StoredBackupSchedule
	quotas   prefixTable[quota]
	schemas  Schemas
	secrets  keyclass.SecretRules
	retired  []Fingerprint // in the order of their retirement
	changed  chan struct{} // closed when another config replaces this one
}

func (m *Machine) setConfig(c *config) {
	c.changed = make(chan struct{})
	old := m.config.Swap(c)
	if old != nil {
		close(old.changed)
	}
}

// ConfigChanged returns a channel that is closed at the next change of the members, the
// settings, an alarm or the downgrade version.
func (m *Machine) ConfigChanged() <-chan struct{} { return m.config.Load().changed }

// New returns the empty state of a cluster without members, at index 0 and revision 1.
func New(o Options) *Machine {
	o.ProgramLevel = cmp.Or(o.ProgramLevel, ProgramLevel)
	m := &Machine{
		options:         o,
		requests:        newRequestResults(),
		store:           o.newStore(0),
		storeReplaced:   make(chan struct{}),
		shared:          shared{leases: lease.New()},
		kindLevels:      &kindLevels,
		prefixWritten:   make(chan struct{}),
		unwrittenPrefix: o.Prefix,
	}
	m.setConfig(&config{settings: DefaultSettings(), history: defaultHistory()})
	m.access.set(auth.New(), auth.NewLoginTokens())
	return m
}

// Close releases the memory of the keys. Only views that are already open remain usable.
func (m *Machine) Close() { m.store.Close() }

// Bootstrap makes m the initial state of a new cluster with these members, at index 1
// and term 1.
//
// If m was restored from a backup, it retains all data and settings, users, access
// tokens and the cluster time. It discards the members of the old cluster, request
// results, uploads and login tokens. Its history starts again, and its backup schedule is paused.
func (m *Machine) Bootstrap(cluster kv.ClusterID, members []kv.Member) {
	c := *m.config.Load()
	c.membership = newMembership(cluster, members)
	m.setConfig(&c)
	m.requests = newRequestResults()
	m.uploads = uploads{}
	m.access.set(m.AuthTables(), auth.NewLoginTokens())
	m.applied.index = 1
	m.applied.term = 1
	m.applied.hash = 0
	c.membership.hash(&m.applied.hash)
	m.applied.hash.mix(uint64(m.applied.time), uint64(m.store.Revision()))
	m.applied.hash.bytes(m.AuthTables().AppendProvenances(m.AuthTables().Append(nil)))
	m.PauseBackups()
	m.restartHistory()
	m.publish()
}

// AdvanceRevision jumps to the given revision and compacts all earlier ones; see
// [mvcc.Store.AdvanceRevision]. Call it only after Restore.
//
// The change history must learn about the skipped revisions: call [Machine.RecordLoss] before, or
// [Machine.Bootstrap] after.
func (m *Machine) AdvanceRevision(rev kv.Revision) {
	m.retainChanges()
	m.store.AdvanceRevision(rev)
	m.resetEvents()
	m.shared.history = revisionSamples{}
}

// Apply applies an entry that contains these commands, in order.
//
// If results is not nil, Apply sets results[i] to the result of commands[i]: an error if
// the command changed nothing, and otherwise a *kv.Header or the type that the command's
// Encode function documents. Apply does not retain the commands.
//
// Apply panics with a [*CommandError] or [*LevelError] if this program does not support a
// command, and with a string if the index, term or time is lower than that of an earlier
// entry. The member must then stop, because its state could differ from the other members.
func (m *Machine) Apply(at Position, commands [][]byte, results []any) {
	m.makeRoom(commands)
	m.advance(at)
	for i, command := range commands {
		if i%mvcc.PrefetchBatch == 0 {
			m.prefetch(commands[i:])
		}
		result := m.run(command, results != nil)
		if err, failed := result.(error); failed {
			m.applied.hash.mix(uint64(command[0]), uint64(kv.CodeOf(err))+1)
		}
		m.unlock()
		if results != nil {
			results[i] = result
		}
	}
	m.publish()
}

// prefetch loads the keys of the next puts into the CPU cache.
func (m *Machine) prefetch(commands [][]byte) {
	var keys [mvcc.PrefetchBatch][]byte
	n := 0
	for _, command := range commands[:min(len(commands), mvcc.PrefetchBatch)] {
		if key := putKey(command); key != nil {
			keys[n] = key
			n++
		}
	}
	if n > 1 {
		m.store.Prefetch(keys[:n])
	}
}

// putKey returns the key of an encoded put command, or nil for other commands. It also returns nil
// for keys of 128 bytes or more, whose encoded length needs more than one byte.
func putKey(command []byte) []byte {
	const header = 4 // kind, flags, op bits and key length
	if len(command) < header {
		return nil
	}
	validPut := kind(command[0]) == kindPut && command[1]&^kindPut.flags() == 0
	keyLength := int(command[3])
	if !validPut || keyLength >= 0x80 || len(command)-header < keyLength {
		return nil
	}
	return command[header:][:keyLength]
}

// advance moves the state machine to the index, term and time of the next log entry, before that
// entry is applied.
func (m *Machine) advance(at Position) {
	index := kv.Index(at.Index)
	term := kv.Term(at.Term)
	now := kv.Time(at.Now)
	if now == 0 {
		now = m.applied.time
	}
	if index <= m.applied.index || term < m.applied.term || now < m.applied.time {
		panic(fmt.Sprintf("machine: entry with index %d, term %d, time %d follows entry with index %d, term %d, time %d",
			index, term, now, m.applied.index, m.applied.term, m.applied.time))
	}
	m.advanceWall(at.Wall, now-m.applied.time)
	m.applied.index = index
	m.applied.term = term
	m.applied.time = now
	m.applied.hash.mix(uint64(index)^uint64(term)<<32, uint64(now))
	if now >= m.access.nextExpiry {
		m.expireAccessTokens()
	}
	m.requests.expire(now, maxExpiredPerEntry)
	m.uploads.expire(now)
}

// publish makes the state after an entry visible to other goroutines.
func (m *Machine) publish() {
	m.setDeadlines()
	m.flushEvents()
	revision := m.store.Revision()
	m.mu.Lock()
	m.shared.published = m.applied
	m.shared.hashes.record(m.applied.index, m.applied.hash)
	m.shared.history.add(m.applied.time, revision, m.applied.writtenBytes)
	m.mu.Unlock()
	m.clusterTime.Store(int64(m.applied.time))
	if m.recorder.wall != 0 {
		m.wallOffset.Store(m.recorder.wall - int64(m.applied.time))
	}
	m.lastWrite.Store(max(m.recorder.last[Main].Wall, m.recorder.last[QuotaMain].Wall))
	m.uploadBytes.Store(int64(m.uploads.reserved))
}

// LastWrite returns the time of the last change of a key, in milliseconds since 1970. It is 0 if
// the history has recorded none. It omits [Busy] and [QuotaBusy], which contain the expiries that
// a cluster also has without any client.
func (m *Machine) LastWrite() int64 { return m.lastWrite.Load() }

// lock locks m.mu until the current command ends. It can be called several times per command.
func (m *Machine) lock() {
	if !m.holdsMu {
		m.mu.Lock()
		m.holdsMu = true
	}
}

func (m *Machine) unlock() {
	if m.holdsMu {
		m.holdsMu = false
		m.mu.Unlock()
	}
}

func (m *Machine) header() kv.Header {
	return kv.Header{Revision: m.store.Revision(), Time: m.applied.time}
}

func (m *Machine) headerResult() *kv.Header {
	h := m.header()
	return &h
}

func (m *Machine) headerOrError(err error) any {
	if err != nil {
		return err
	}
	return m.headerResult()
}

// compactStepRecords is the number of versions that one call of Maintain examines. A
// call takes some tens of microseconds.
const compactStepRecords = 256

// Maintain frees the memory of some compacted versions, and reports whether there are
// more. It does not change the logical state.
func (m *Machine) Maintain() (more bool) {
	return m.store.CompactStep(bounds.CompactionStep.Or(compactStepRecords))
}

// Hash returns the state hash after the last applied entry, and the index of that
// entry. If two members have different hashes at the same index, their states differ.
func (m *Machine) Hash() (index uint64, hash uint64) {
	m.mu.Lock()
	defer m.mu.Unlock()
	return uint64(m.shared.published.index), uint64(m.shared.published.hash)
}
