package machine

import (
	"bufio"
	"fmt"
	"io"

	"github.com/concord-kv/concord/internal/state/lease"
	"github.com/concord-kv/concord/internal/state/mvcc"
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
//	journal  = history wall 3 × (seq revision wall time)   since format version 6; see history_section.go
//	backups  = the backup schedule                         since format version 7; see backup_schedule.go
//	quotas, schemas                                        optional since format version 7; see quotas.go and schemas.go
//	ended    = deadlines of tokens, retired keys           optional since format version 8; see ended_access.go
//	credentials, secret keys, trust                        optional since format version 8; see package auth and secret_keys.go
//
// A cluster writes the newest format that the programs of its level can read: version 5 at level 1,
// 6 at level 2, 7 at level 3, and 8 from level 4 on.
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
