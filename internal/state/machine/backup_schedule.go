package machine

import (
	"cmp"
	"encoding/binary"
	"fmt"
	"slices"
	"strings"

	"github.com/concord-kv/concord/kv"
)

// The backup schedule needs feature level 3. A command with an empty destination removes the
// schedule. From feature level 4 on, the other fields of the removed schedule stay stored for the
// next schedule.
//
//	command  = schedule                  version is that of the schedule which the command replaces
//	section  = paused (1 byte) string    in a snapshot; the string contains a schedule
//	schedule = version marker destination n recipient… interval keepAll daily weekly monthly forever (1 byte)

// maxScheduleBytes limits an encoded schedule.
const maxScheduleBytes = (kv.MaxBackupRecipients + 3) * (kv.MaxBackupText + binary.MaxVarintLen16)

var errScheduleChanged = kv.Errorf(kv.FailedPrecondition, "another request has changed the backup schedule meanwhile; nothing was done")

// BackupSchedule returns the backup schedule that the cluster stores. The caller must not modify
// its list of encryption recipients.
func (m *Machine) BackupSchedule() kv.StoredBackupSchedule { return m.config.Load().backups }

// PauseBackups pauses the backup schedule, if there is one. This keeps a restored cluster from
// writing to the same destination as the original cluster, which may still be running.
//
// Call it after a restore, or any other state change that bypasses the Raft log.
func (m *Machine) PauseBackups() {
	if c := *m.config.Load(); c.backups.Destination != "" {
		c.backups.Paused = true
		m.setBackupSchedule(&c)
	}
}

// ExtendBackupRetention raises the retention settings of a restored backup schedule to at least
// those of a later schedule. Pass the newest known schedule, so that the restore does not shorten
// how long backups are kept.
func (m *Machine) ExtendBackupRetention(later *kv.BackupSchedule) {
	if c := *m.config.Load(); c.backups.Interval != 0 {
		// Copy only the retention settings from the newer backup schedule. Do not copy its
		// encryption keys, because an attacker may have set them.
		c.backups.KeepAtLeast(later)
		m.setBackupSchedule(&c)
	}
}

// EncryptedMarker is a suffix for the Marker field of a backup schedule. It means that the cluster
// was restored from an encrypted backup, but the schedule has no public keys to encrypt new
// backups.
const EncryptedMarker = ".encrypted"

// NoteEncryptedSource records that the state was restored from an encrypted backup. It removes the
// public encryption keys from the backup schedule, because they may be outdated. The operator must
// then choose new ones; see [EncryptedMarker]. It does nothing below feature level 4.
func (m *Machine) NoteEncryptedSource() {
	if c := *m.config.Load(); c.settings.Level >= Level4 {
		c.backups.Recipients = nil
		c.backups.Marker = strings.TrimSuffix(c.backups.Marker, EncryptedMarker) + EncryptedMarker
		m.setBackupSchedule(&c)
	}
}

func (m *Machine) setBackupSchedule(c *config) {
	m.setConfig(c)
	m.applied.hash.bytes(appendSchedule([]byte{boolByte(c.backups.Paused)}, &c.backups))
}

// EncodeBackupSchedule encodes a command that replaces the backup schedule by s. The command takes
// effect only if the version of the stored schedule still equals the version in s. The new schedule
// is not paused.
func EncodeBackupSchedule(dst []byte, s *kv.StoredBackupSchedule) []byte {
	return appendSchedule(append(dst, byte(kindBackupSchedule), 0), s)
}

func appendSchedule(dst []byte, s *kv.StoredBackupSchedule) []byte {
	dst = appendBytes(appendBytes(binary.AppendUvarint(dst, s.Version), s.Marker), s.Destination)
	dst = binary.AppendUvarint(dst, uint64(len(s.Recipients)))
	for _, recipient := range s.Recipients {
		dst = appendBytes(dst, recipient)
	}
	dst = binary.AppendUvarint(binary.AppendUvarint(dst, milliseconds(s.Interval)), milliseconds(s.KeepAll))
	for _, n := range [...]int{s.KeepDaily, s.KeepWeekly, s.KeepMonthly} {
		dst = binary.AppendUvarint(dst, uint64(n))
	}
	return append(dst, boolByte(s.KeepForever))
}

func (d *decoder) schedule() (s kv.StoredBackupSchedule) {
	s.Version = d.uint()
	s.Marker = string(d.bytes())
	s.Destination = string(d.bytes())
	for n := d.count(1); n > 0 && d.err == nil; n-- {
		s.Recipients = append(s.Recipients, string(d.bytes()))
	}
	s.Interval = d.ttl()
	s.KeepAll = d.ttl()
	for _, n := range [...]*int{&s.KeepDaily, &s.KeepWeekly, &s.KeepMonthly} {
		*n = int(d.atMost(kv.MaxBackupsKept, errRange))
	}
	s.KeepForever = d.byte() == 1
	return s
}

func (m *Machine) runBackupSchedule(d *decoder) any {
	next := d.schedule()
	if d.end() != nil {
		return nil
	}
	if err := m.requireLevel(Level3, "a stored backup schedule"); err != nil {
		return err
	}
	c := *m.config.Load()
	action, details := "backup schedule", describeSchedule(&next.BackupSchedule)
	err := next.Check()
	switch {
	case next.Version != c.backups.Version:
		return errScheduleChanged
	case next.Destination == "":
		action = "backup off"
		details = ""
		next = kv.StoredBackupSchedule{Version: next.Version}
		if c.settings.Level >= Level4 {
			next.BackupSchedule = c.backups.BackupSchedule
			next.Destination = ""
			if strings.HasSuffix(c.backups.Marker, EncryptedMarker) {
				next.Marker = EncryptedMarker
			}
		}
	case err != nil:
		return err
	case len(next.Marker) > kv.MaxBackupText:
		return kv.Errorf(kv.InvalidArgument, "the name of the marker file is too long")
	case c.backups.Paused:
		action = "backup confirm"
	}
	target := cmp.Or(next.Destination, c.backups.Destination)
	next.Version++
	c.backups = next
	m.setBackupSchedule(&c)
	m.audit(action, target, details)
	return m.headerResult()
}

func describeSchedule(s *kv.BackupSchedule) string {
	keep := fmt.Sprintf("keep all for %s, %d daily, %d weekly, %d monthly",
		kv.FormatDuration(s.KeepAll), s.KeepDaily, s.KeepWeekly, s.KeepMonthly)
	if s.KeepForever {
		keep = "keep forever"
	}
	encryption := "not encrypted"
	if len(s.Recipients) > 0 {
		encryption = "encrypted for " + strings.Join(slices.Sorted(slices.Values(s.Recipients)), " ")
	}
	return fmt.Sprintf("interval %s, %s, %s", kv.FormatDuration(s.Interval), keep, encryption)
}

func (c *config) writeBackupSchedule(s *sectionWriter) {
	s.byte(boolByte(c.backups.Paused))
	s.bytes(appendSchedule(nil, &c.backups))
}

func (c *config) readBackupSchedule(s *sectionReader) {
	paused := s.byte() == 1
	d := decoder{data: s.bytes(maxScheduleBytes)}
	c.backups = d.schedule()
	c.backups.Paused = paused
	if err := d.end(); err != nil {
		s.failf("backup schedule: %w", err)
	}
}
