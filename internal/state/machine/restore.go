package machine

import (
	"bufio"
	"errors"
	"fmt"
	"io"

	"github.com/concord-kv/concord/internal/state/auth"
	"github.com/concord-kv/concord/internal/sys/resources"
	"github.com/concord-kv/concord/kv"
)

// Restore replaces the state by a snapshot. Readers see the old state until Restore returns. Views
// of the old state remain valid until they are closed. After an error, the state is unchanged.
//
// There is one exception: if the old and the new state together might exceed the memory limit,
// Restore first frees the old keys. Readers of keys then wait for Restore, and an error leaves the
// machine closed.
//
// Even for a damaged snapshot, Restore allocates at most the size of the snapshot data plus
// MaxUploadBytes plus maxTotalResultBytes.
func (m *Machine) Restore(r io.Reader) error {
	buffered := bufio.NewReaderSize(r, 64<<10)
	c, err := m.readSnapshot(buffered)
	if err != nil {
		return fmt.Errorf("restore snapshot: %w", err)
	}
	limit := m.options.MemoryLimit
	bothMayNotFit := limit > 0 && m.MemoryBytes() > resources.Budget(limit).DataDuringRestore()
	if bothMayNotFit {
		resumeReaders := m.dropKeys()
		defer resumeReaders()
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
	m.store = store
	m.storeReplaced = make(chan struct{})
	m.shared = shared{leases: c.leases, history: c.history, published: c.applied}
	c.access.tables.CopyLastUsed(m.AuthTables())
	m.shared.hashes.record(c.applied.index, c.applied.hash)
	m.access.set(c.access.tables, c.access.tokens)
	m.mu.Unlock()
	m.clusterTime.Store(int64(c.applied.time))
	close(replaced) // while storeMu is locked, so that readers of the new channel see the old one closed
	m.storeMu.Unlock()
	m.applied = c.applied
	m.requests = c.requests
	m.uploads = uploads{}
	for i := range c.uploads {
		m.uploads.list = append(m.uploads.list, &c.uploads[i])
		m.uploads.reserved += uint64(len(c.uploads[i].buf))
	}
	m.uploadBytes.Store(int64(m.uploads.reserved))
	m.setConfig(c.config)
	m.recorder.wall = c.wall
	m.recorder.last = c.last
	m.resetEvents()
	old.Close()
	return nil
}

// SnapshotMembers returns the member list in a snapshot. It neither loads the keys nor changes the
// machine.
func (m *Machine) SnapshotMembers(r io.Reader) ([]kv.Member, error) {
	c, err := m.readSnapshot(bufio.NewReader(r))
	if err != nil {
		return nil, fmt.Errorf("read snapshot: %w", err)
	}
	return c.config.members, nil
}

// LimitRestore makes later calls of Restore fail if the keys need more than 9/8 of
// Options.MemoryLimit. The extra eighth lets this member load a snapshot from a member that was
// close to the limit. Do not call LimitRestore while Restore runs.
func (m *Machine) LimitRestore() {
	m.maxLoad = resources.Budget(m.options.MemoryLimit).LargestSnapshot()
}

// dropKeys frees the memory of all keys. Goroutines that want to read keys then block until resume
// is called.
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

// lockKeys read-locks storeMu once the store's keys are available. It may have to wait for a
// running Restore.
//
// Reading the store's statistics needs no such wait, because that also works on a closed store.
func (m *Machine) lockKeys() {
	m.storeMu.RLock()
	for m.loading != nil {
		loaded := m.loading
		m.storeMu.RUnlock()
		<-loaded
		m.storeMu.RLock()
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
	supported := s.version >= oldestSnapshot && s.version <= snapshotVersion
	if s.err == nil && !supported {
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
		{tag: tagPosition, read: c.applied.read},
		{tag: tagConfig, read: c.config.read},
		{tag: tagHistory, read: c.history.read},
		{tag: tagLeases, read: c.readLeases},
		{tag: tagRequests, read: c.requests.read},
		{tag: tagUploads, read: c.readUploads},
		{tag: tagAuth, read: c.readAuth},
		{tag: tagCallers, read: c.readCallers},
		{tag: tagJournal, read: c.readJournal},
		{tag: tagBackups, read: c.config.readBackupSchedule},
		{tag: tagQuotas, read: c.readQuotas},
		{tag: tagSchemas, read: c.config.schemas.read},
		{tag: tagEnded, read: c.readEnded},
		{tag: tagCredentials, read: c.readCredentials},
		{tag: tagSecretKeys, read: c.readSecretKeys},
		{tag: tagTrust, read: c.readTrust},
		{tag: tagKeys, read: func(*sectionReader) {}},
	} {
		if !s.hasSection(section.tag) {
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

// hasSection reports whether the next section of the snapshot has the given tag.
func (s *sectionReader) hasSection(tag byte) bool {
	switch {
	case tag == tagAuth:
		return s.version >= 3
	case tag == tagJournal:
		return s.version > level1Snapshot
	case tag == tagBackups:
		return s.version > level2Snapshot
	case tag > tagBackups:
		// Sections after tagBackups are optional. Such a section is present only if its tag is the
		// next byte.
		return s.version > level2Snapshot && s.startsWith(tag)
	}
	return true
}
