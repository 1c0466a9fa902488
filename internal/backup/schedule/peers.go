package schedule

import (
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/concord-kv/concord/internal/backup/archive"
	"github.com/concord-kv/concord/internal/backup/series"
	"github.com/concord-kv/concord/kv"
)

// peers caches the backup settings of all members. These settings can differ if the cluster has no
// shared backup schedule. The leader then uses encryption and retention that are at least as strong
// as those of any member.
type peers struct {
	// The field "removed" holds the settings of a backup schedule that was deleted. New backups
	// must still have at least the encryption and the retention of that schedule.
	removed kv.BackupSchedule
	host    Host
	started time.Time
	// patience is how long to wait for a starting member to report its backup settings.
	patience time.Duration
	// wasEncrypted means that the cluster was restored from encrypted backups.
	wasEncrypted bool

	mu      sync.Mutex
	members []peer // sorted by name
	listed  bool   // the last request for the reports has succeeded
}

type peer struct {
	id       kv.MemberID
	name     string
	settings *kv.BackupSchedule // nil if they are unknown
}

// follow periodically requests the backup settings of all members until ctx ends. It also runs on
// followers, so that a new leader knows the settings of a leader that has failed.
func (p *peers) follow(ctx context.Context, interval time.Duration) {
	for ok := true; ok; ok = sleep(ctx, interval) {
		p.refresh(ctx)
		// If this member has just started, ask again soon for any missing backup settings. Members
		// often start together, so the others may not have been ready.
		justStarted := time.Since(p.started) < interval
		if justStarted && len(p.unknown()) > 0 && sleep(ctx, p.patience) {
			p.refresh(ctx)
		}
	}
}

// refresh requests the backup settings of all members. For a member that does not respond, p keeps
// the last known settings.
func (p *peers) refresh(ctx context.Context) {
	o, err := p.host.Reports(ctx)
	p.mu.Lock()
	defer p.mu.Unlock()
	p.listed = err == nil
	if err != nil {
		return
	}
	var members []peer
	for _, m := range o.Members {
		next := peer{id: m.ID, name: m.Label()}
		if i := slices.IndexFunc(p.members, func(old peer) bool { return old.id == m.ID }); i >= 0 {
			next.settings = p.members[i].settings
		}
		switch r := m.Report; {
		case r == nil && m.Version == "" && len(m.ClientAddrs) == 0: // it was added, but has never started
			continue
		case r == nil:
		case r.Backups.Own != nil:
			next.settings = r.Backups.Own
		case r.UpTime > 6*p.patience: // its program creates no backups
			next.settings = new(kv.BackupSchedule)
		}
		members = append(members, next)
	}
	p.members = members
}

// unknown returns the names of the members whose backup settings are unknown.
func (p *peers) unknown() (names []string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if !p.listed {
		return []string{"the other members"}
	}
	for _, m := range p.members {
		if m.settings == nil {
			names = append(names, m.name)
		}
	}
	return names
}

// scheduled returns the backup settings of the members that have a backup destination. It omits
// members whose settings are unknown.
func (p *peers) scheduled() (all []kv.BackupSchedule) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, m := range p.members {
		if m.settings != nil && m.settings.Destination != "" {
			all = append(all, *m.settings)
		}
	}
	return all
}

// inherited merges this member's backup settings with those of the other members. The longest
// retention wins. If this member has no encryption keys, the result uses those of the first member
// that has any.
func (p *peers) inherited(own kv.BackupSchedule) kv.BackupSchedule {
	for _, s := range p.scheduled() {
		if own.Destination == "" {
			own = s
		}
		own = strongest(own, s)
	}
	if own.Destination == "" {
		return kv.DefaultBackupSchedule()
	}
	return strongest(own, p.removed)
}

// strongest returns the schedule "own", strengthened with settings from the other schedule:
//   - It gets the longer of the two retentions.
//   - If it has no encryption keys, it gets the other schedule's keys.
func strongest(own, s kv.BackupSchedule) kv.BackupSchedule {
	if len(own.Recipients) == 0 {
		own.Recipients = s.Recipients
	}
	own.KeepAtLeast(&s)
	return own
}

// recipients returns the encryption recipients (public keys) of the first member that has any in
// its backup settings.
func (p *peers) recipients() (archive.Recipients, error) {
	return archive.ParseRecipients(p.inherited(kv.BackupSchedule{}).Recipients)
}

// retention returns the longest backup retention that any member has configured. known is false
// while the backup settings of a member are unknown.
func (s *scheduler) retention(ctx context.Context) (_ *series.Retention, known bool) {
	if s.peers == nil || s.Retention == nil {
		return s.Retention, true
	}
	s.peers.refresh(ctx)
	if len(s.peers.unknown()) > 0 {
		return nil, false
	}
	return retentionOf(new(s.peers.inherited(kv.BackupSchedule{}))), true
}

// borrowRecipients takes the public keys for backup encryption from another member, if this leader
// has none. It returns false if ctx ends or the leadership is lost.
func (t *term) borrowRecipients(ctx context.Context) bool {
	for t.borrows {
		t.peers.refresh(ctx)
		recipients, err := t.peers.recipients()
		unknown := t.peers.unknown()
		noneFound := err == nil && len(recipients) == 0
		mayExist := noneFound && len(unknown) > 0
		othersAreStarting := mayExist && time.Since(t.peers.started) < t.peers.patience
		pause := t.firstPause()
		if othersAreStarting {
			pause = t.tick()
		} else {
			switch {
			case noneFound && t.peers.wasEncrypted:
				err = errors.New("the cluster was restored from encrypted backups, but no member has a recipient; " +
					"set --backup-recipient, or store a schedule with --no-encryption")
			case mayExist:
				// A member that has not responded yet may have the encryption keys. Continue
				// without keys only if the newest stored backup is unencrypted too.
				err = t.checkPlain(ctx, unknown)
			}
			t.result(ctx, encrypting, err)
			if err == nil {
				t.Recipients = recipients
				t.keys = recipients.Fingerprint()
				break
			}
		}
		if !sleep(ctx, pause) || !t.leads() {
			return false
		}
	}
	return true
}

// checkPlain returns an error if the newest stored backup is encrypted. Call it before making an
// unencrypted backup, so that encryption is not turned off by accident.
func (t *term) checkPlain(ctx context.Context, unknown []string) error {
	branches, err := series.ListRecent(ctx, t.Store, t.cluster, math.MaxInt)
	if err == nil && branches.Latest().Newest().Keys != 0 {
		err = fmt.Errorf("the backups are encrypted, but the leader has no recipient, and does not know the settings of %s; "+
			"set --backup-recipient on the leader, or start all members with the current version", strings.Join(unknown, ", "))
	}
	return err
}

// recipientsChanged reports whether the public keys that encrypt backups have changed since
// borrowRecipients copied them from another member. It returns false if this member has its own
// keys.
func (s *scheduler) recipientsChanged() bool {
	if !s.borrows {
		return false
	}
	recipients, err := s.peers.recipients()
	return err == nil && recipients.Fingerprint() != s.keys
}
