package machine

import (
	"bufio"
	"errors"
	"fmt"
	"io"

	"github.com/concord-kv/concord/internal/state/auth"
	"github.com/concord-kv/concord/internal/state/lease"
	"github.com/concord-kv/concord/internal/state/mvcc"
	"github.com/concord-kv/concord/kv"
)

// The format of a snapshot. It has no checksum; the storage layer adds one. Numbers are
// unsigned varints, and strings have a length and bytes.
//
//	snapshot = "CONCORDM" version (1 byte) section… keys
//	section  = tag (1 byte) contents
//	keys     = tagKeys and the format of package mvcc, up to the end
//
// The sections are in this order:
//
//	position = index term time hash written
//	config   = cluster n (member…) n (removed id…) leaderReads retention history
//	           [version]                                   only up to format version 3
//	           n (alarm type, member)… downgrade           since format version 3
//	           initialSize autopilot voters deadAfter level     since format version 4
//	history  = n (time revision written)…
//	leases   = the format of package lease
//	requests = n client…                                   in the order of their last results
//	client   = id (16 bytes) floor highest last slots n (seq time result)…
//	uploads  = n (id (16 bytes) size lastPiece n (offset string)…)…
//	auth     = a string in the format of package auth      since format version 3;
//	           with access tokens since format version 5;
//	           a second string with their provenances since format version 7
//	callers  = token limits and creators of leases         optional since format version 7; see caller_limits.go
//	journal  = history wall 3 × (seq revision wall time)   since format version 6; see history.go
//	backups  = the backup schedule                         since format version 7; see backup_schedule.go
//	quotas, schemas                                        optional since format version 7; see quotas.go and schemas.go
//	ended    = deadlines of tokens, retired keys           optional since format version 8; see ended_access.go
//	credentials, secret keys, trust                        optional since format version 8; see package auth and secret_keys.go
//
// A cluster writes the newest format that the programs of its level can read: version 5 at level 1, 6 at level 2,
// 7 at level 3, and 8 at level 4.
//
// Everything before the keys is logical state in a defined order. Therefore, members at the
// same index write the same bytes.
const (
	snapshotMagic   = "CONCORDM"
	snapshotVersion = 8
	level3Snapshot  = 7
	level2Snapshot  = 6
	level1Snapshot  = 5
	oldestSnapshot  = 2 // the oldest version that Restore reads
)

// The tags of the sections.
const (
	tagPosition = iota + 1
	tagConfig
	tagHistory
	tagLeases
	tagRequests
	tagUploads
	tagKeys
	tagAuth
	tagJournal
	tagBackups
	tagQuotas
	tagSchemas
	tagCallers
	tagEnded
	tagCredentials
	tagSecretKeys
	tagTrust
)

// stateSnapshot contains the state after one log entry. Any goroutine can encode it while
// later entries are applied.
type stateSnapshot struct {
	applied  appliedState
	config   *config
	history  revisionSamples
	leases   *lease.Table
	requests *requestResults
	uploads  []upload
	access   *publishedAccess
	wall     int64
	last     Marks
	keys     mvcc.View
}

// Snapshot returns a snapshot of the state after the last entry, in nearly constant time.
// The function write writes the snapshot. Any goroutine may call it, also repeatedly and
// while other entries are applied. The caller must call release once, after the last write.
func (m *Machine) Snapshot() (write func(io.Writer) error, release func()) {
	c := &stateSnapshot{
		applied:  m.applied,
		config:   m.config.Load(),
		requests: m.requests.copy(),
		uploads:  m.uploads.copy(),
		access:   m.access.published.Load(),
		wall:     m.recorder.wall,
		last:     m.recorder.last,
		keys:     m.store.View(),
	}
	m.mu.Lock()
	c.history = m.shared.history.copy()
	c.leases = m.shared.leases.Copy()
	m.mu.Unlock()
	return c.write, c.keys.Close
}

func snapshotVersionAt(level uint32) byte {
	switch {
	case level < HistoryLevel:
		return level1Snapshot
	case level < Level3:
		return level2Snapshot
	case level < Level4:
		return level3Snapshot
	}
	return snapshotVersion
}

func (c *stateSnapshot) write(w io.Writer) error {
	buffered := bufio.NewWriterSize(w, 64<<10)
	s := sectionWriter{w: buffered, version: snapshotVersionAt(c.config.settings.Level)}
	s.raw(snapshotMagic)
	s.byte(s.version)
	s.byte(tagPosition)
	c.applied.write(&s)
	s.byte(tagConfig)
	c.config.write(&s)
	s.byte(tagHistory)
	c.history.write(&s)
	s.byte(tagLeases)
	if s.err == nil {
		s.err = c.leases.Write(buffered)
	}
	s.byte(tagRequests)
	c.requests.write(&s)
	s.byte(tagUploads)
	c.writeUploads(&s)
	s.byte(tagAuth)
	s.bytes(c.access.tokens.Append(c.access.tables.Append(nil)))
	if s.version > level2Snapshot {
		s.bytes(c.access.tables.AppendProvenances(nil))
		s.byte(tagCallers)
		c.writeCallers(&s)
	}
	if s.version > level1Snapshot {
		s.byte(tagJournal)
		c.writeJournal(&s)
	}
	if s.version > level2Snapshot {
		s.byte(tagBackups)
		c.config.writeBackupSchedule(&s)
		s.byte(tagQuotas)
		c.writeQuotas(&s)
		s.byte(tagSchemas)
		c.config.schemas.write(&s)
	}
	if s.version > level3Snapshot {
		s.byte(tagEnded)
		c.writeEnded(&s)
		s.byte(tagCredentials)
		s.bytes(c.access.tables.AppendRecords(nil, c.access.tokens))
		s.byte(tagSecretKeys)
		s.raw(string(appendSecretKeys(nil, c.config.secrets)))
		s.byte(tagTrust)
		s.bytes(c.access.tables.AppendTrust(nil, c.access.tokens))
	}
	s.byte(tagKeys)
	if s.err == nil {
		s.err = buffered.Flush()
	}
	if s.err == nil {
		_, s.err = c.keys.WriteTo(w)
	}
	if s.err != nil {
		return fmt.Errorf("write snapshot at index %d: %w", c.applied.index, s.err)
	}
	return nil
}

// Restore replaces the state by a snapshot. Readers see the old state until Restore returns. Views
// of the old state remain valid until they are closed. After an error, the state is unchanged.
//
// If both states may not fit into the memory, Restore first frees the old keys. Their readers then wait, and after an error the
// machine is closed.
//
// Even for a damaged snapshot, Restore allocates at most the size of the snapshot data plus
// MaxUploadBytes plus maxTotalResultBytes.
func (m *Machine) Restore(r io.Reader) error {
	buffered := bufio.NewReaderSize(r, 64<<10)
	c, err := m.readSnapshot(buffered)
	if err != nil {
		return fmt.Errorf("restore snapshot: %w", err)
	}
	if limit := m.options.MemoryLimit; limit > 0 && m.MemoryBytes() > limit/4 {
		defer m.dropKeys()()
	}
	store := m.options.newStore(m.maxLoad)
	if err := store.Load(buffered, m.options.loadGoroutines()); err != nil {
		store.Close()
		return fmt.Errorf("restore keys: %w", err)
	}
	for _, q := range c.config.quotas.rules {
		q.count(store)
	}
	m.retainChanges()
	old, replaced := m.store, m.storeReplaced
	m.storeMu.Lock()
	m.mu.Lock()
	m.store, m.storeReplaced = store, make(chan struct{})
	m.shared = shared{leases: c.leases, history: c.history, published: c.applied}
	c.access.tables.CopyLastUsed(m.AuthTables())
	m.shared.hashes.record(c.applied.index, c.applied.hash)
	m.access.set(c.access.tables, c.access.tokens)
	m.mu.Unlock()
	m.clusterTime.Store(int64(c.applied.time))
	close(replaced) // while storeMu is locked, so that readers of the new channel see the old one closed
	m.storeMu.Unlock()
	m.applied, m.requests = c.applied, c.requests
	m.uploads = uploads{}
	for i := range c.uploads {
		m.uploads.list = append(m.uploads.list, &c.uploads[i])
		m.uploads.reserved += uint64(len(c.uploads[i].buf))
	}
	m.uploadBytes.Store(int64(m.uploads.reserved))
	m.setConfig(c.config)
	m.recorder.wall, m.recorder.last = c.wall, c.last
	m.resetEvents()
	old.Close()
	return nil
}

// LimitRestore lets later calls of Restore fail if the keys exceed Options.MemoryLimit by more than an eighth. This margin
// is for a state that just fitted into the limit on the member that wrote the snapshot. It must not run during a Restore.
func (m *Machine) LimitRestore() { m.maxLoad = m.options.MemoryLimit + m.options.MemoryLimit/8 }

// dropKeys frees the keys, and blocks their readers until resume is called.
func (m *Machine) dropKeys() (resume func()) {
	m.retainChanges()
	m.storeMu.Lock()
	m.loading = make(chan struct{})
	m.storeMu.Unlock()
	m.store.Close()
	m.options.Await(m.store.Freed)
	return func() {
		m.storeMu.Lock()
		defer m.storeMu.Unlock()
		close(m.loading)
		m.loading = nil
	}
}

// lockKeys locks storeMu for a reader of keys. The statistics of a closed store remain readable.
func (m *Machine) lockKeys() {
	for m.storeMu.RLock(); m.loading != nil; m.storeMu.RLock() {
		loaded := m.loading
		m.storeMu.RUnlock()
		<-loaded
	}
}

func (m *Machine) readSnapshot(r *bufio.Reader) (*stateSnapshot, error) {
	s := sectionReader{r: r}
	magic := s.take(uint64(len(snapshotMagic)))
	tooShort := errors.Is(s.err, io.EOF) || errors.Is(s.err, io.ErrUnexpectedEOF)
	if s.err != nil && !tooShort { // the operator needs the cause, such as an error of the disk
		return nil, kv.Errorf(kv.DataLoss, "%w", fmt.Errorf("%w: %w", s.err, kv.ErrCorrupt))
	}
	if string(magic) != snapshotMagic {
		return nil, kv.Errorf(kv.DataLoss, "the data is not a Concord snapshot: %w", kv.ErrCorrupt)
	}
	s.version = s.byte()
	if s.err == nil && (s.version < oldestSnapshot || s.version > snapshotVersion) {
		return nil, kv.Errorf(kv.Unsupported, "unsupported snapshot format version %d: this program supports versions %d to %d; "+
			"use a newer version of concord: %w", s.version, oldestSnapshot, snapshotVersion, kv.ErrUnsupported)
	}
	c := &stateSnapshot{
		config: &config{history: defaultHistory()}, requests: newRequestResults(),
		access: &publishedAccess{tables: auth.New(), tokens: auth.NewLoginTokens()},
	}
	for _, section := range [...]struct {
		tag  byte
		read func(*sectionReader)
	}{
		{tagPosition, c.applied.read},
		{tagConfig, c.config.read},
		{tagHistory, c.history.read},
		{tagLeases, c.readLeases},
		{tagRequests, c.requests.read},
		{tagUploads, c.readUploads},
		{tagAuth, c.readAuth},
		{tagCallers, c.readCallers},
		{tagJournal, c.readJournal},
		{tagBackups, c.config.readBackupSchedule},
		{tagQuotas, c.readQuotas},
		{tagSchemas, c.config.schemas.read},
		{tagEnded, c.readEnded},
		{tagCredentials, c.readCredentials},
		{tagSecretKeys, c.readSecretKeys},
		{tagTrust, c.readTrust},
		{tagKeys, func(*sectionReader) {}},
	} {
		if section.tag == tagAuth && s.version < 3 || section.tag == tagJournal && s.version <= level1Snapshot ||
			section.tag >= tagBackups && s.version <= level2Snapshot || section.tag > tagBackups && !s.startsWith(section.tag) {
			continue
		}
		if tag := s.byte(); s.err == nil && tag != section.tag {
			s.failf("found section %d instead", tag)
		}
		section.read(&s)
		if s.err != nil {
			return nil, kv.Errorf(kv.DataLoss, "invalid snapshot section %d: %v: %w", section.tag, s.err, kv.ErrCorrupt)
		}
	}
	if level := c.config.settings.Level; level > m.options.ProgramLevel {
		return nil, &LevelError{Cluster: level, Program: m.options.ProgramLevel}
	}
	return c, nil
}
