package member

import (
	"cmp"
	"context"
	"fmt"
	"math"
	"time"

	"github.com/concord-kv/concord/internal/member/membership"
	"github.com/concord-kv/concord/internal/state/machine"
	"github.com/concord-kv/concord/internal/storage/memberfile"
	"github.com/concord-kv/concord/kv"
)

// Settings apply to the whole cluster. Package concord documents the fields.
type Settings struct {
	LeaderReads  bool
	Retention    time.Duration
	HistoryBytes int64
	Autopilot    bool
	Voters       int
	DeadAfter    time.Duration
	RemoveAfter  time.Duration
	LeaderZone   string
}

// Settings returns the settings that this member has applied.
func (n *Node) Settings() Settings {
	s := n.machine.Settings()
	return Settings{
		LeaderReads: s.LeaderReads, Retention: s.Retention, HistoryBytes: s.HistoryBytes,
		Autopilot: s.Autopilot, Voters: s.Voters, DeadAfter: s.DeadAfter, RemoveAfter: s.RemoveAfter, LeaderZone: s.LeaderZone,
	}
}

// SetSettings replaces all settings.
func (n *Node) SetSettings(ctx context.Context, s Settings) error {
	c, err := n.settingsChange(s)
	if err != nil {
		return err
	}
	return n.changeSettings(ctx, c)
}

// ChangeSettings lets the callback edit a copy of the cluster settings, and stores those that it
// has changed.
func (n *Node) ChangeSettings(ctx context.Context, edit func(*Settings)) error {
	if err := n.path.Barrier(ctx, kv.Strong); err != nil {
		return err
	}
	old := n.Settings()
	s := old
	edit(&s)
	c, err := n.settingsChange(s)
	if err != nil {
		return err
	}
	return n.changeSettings(ctx, machine.SettingsChange{
		LeaderReads: membership.Unless(c.LeaderReads, old.LeaderReads), Retention: membership.Unless(c.Retention, old.Retention),
		HistoryBytes: membership.Unless(c.HistoryBytes, old.HistoryBytes), Autopilot: membership.Unless(c.Autopilot, old.Autopilot),
		Voters: membership.Unless(c.Voters, old.Voters), DeadAfter: membership.Unless(c.DeadAfter, old.DeadAfter),
		RemoveAfter: membership.Unless(c.RemoveAfter, old.RemoveAfter), LeaderZone: membership.Unless(c.LeaderZone, old.LeaderZone),
	})
}

// settingsChange validates s, and converts it to a change that overwrites every cluster setting.
func (n *Node) settingsChange(s Settings) (change machine.SettingsChange, err error) {
	if err := validateHistory(s.Retention, s.HistoryBytes); err != nil {
		return change, err
	}
	if err := membership.ValidateAutopilot(s.Voters, &s.DeadAfter); err != nil {
		return change, err
	}
	change = machine.SettingsChange{
		LeaderReads: &s.LeaderReads, Retention: &s.Retention, HistoryBytes: &s.HistoryBytes,
		Autopilot: &s.Autopilot, Voters: &s.Voters, DeadAfter: &s.DeadAfter,
	}
	err = membership.AddPlacement(&change, s.RemoveAfter, s.LeaderZone)
	return change, err
}

// changeSettings changes only the settings in c, so that concurrent changes of other settings are
// not lost.
func (n *Node) changeSettings(ctx context.Context, c machine.SettingsChange) error {
	_, err := n.path.Write(ctx, func(dst []byte) []byte { return machine.EncodeSettings(dst, c) })
	return err
}

var _ kv.ReadSettings = (*Node)(nil)

func (n *Node) ReadRules(ctx context.Context) (kv.ReadRules, error) {
	if err := n.Authorize(ctx, kv.AnyUser); err != nil {
		return kv.ReadRules{}, err
	}
	s := n.machine.Settings()
	r := kv.ReadRules{LeaderReads: s.LeaderReads, History: s.Retention, HistoryBytes: s.HistoryBytes}
	if c := n.cfg.Compaction; c != nil { // it replaces the cluster settings
		r.History = cmp.Or(c.Age, kv.MaxTTL)
		r.HistoryBytes = math.MaxInt64
	}
	return r, nil
}

func (n *Node) ChangeReadRules(ctx context.Context, c kv.ReadChange) error {
	changesRetention := c.History != nil || c.HistoryBytes != nil
	if n.cfg.Compaction != nil && changesRetention {
		return kv.Errorf(kv.FailedPrecondition, "the history retention of this cluster is set on the command line of each member: "+
			"change it there, on all members")
	}
	var age time.Duration
	var bytes int64
	if c.History != nil {
		age = *c.History
	}
	if c.HistoryBytes != nil {
		bytes = *c.HistoryBytes
	}
	if err := validateHistory(age, bytes); err != nil {
		return err
	}
	return n.changeSettings(ctx, machine.SettingsChange{LeaderReads: c.LeaderReads, Retention: c.History, HistoryBytes: c.HistoryBytes})
}

func validateHistory(age time.Duration, bytes int64) error {
	if age < 0 || age > kv.MaxTTL {
		return kv.Errorf(kv.InvalidArgument, "invalid time to retain history %v: must be 0 to %v", age, kv.MaxTTL)
	}
	if bytes < 0 {
		return kv.Errorf(kv.InvalidArgument, "invalid size of retained history %d bytes: must not be negative", bytes)
	}
	return nil
}

// followSettings enables or disables the replica's read lease whenever the cluster setting
// LeaderReads changes.
func (n *Node) followSettings(ctx context.Context) error {
	leaseEnabled := n.savedMemberFile().ReadLease
	for {
		changed := n.machine.ConfigChanged()
		if enable := n.machine.Settings().LeaderReads; enable != leaseEnabled {
			// Stop granting read leases, and let the last one expire before clearing ReadLease in
			// member.json. A read lease is a promise not to vote for some time, and a restarted
			// member keeps it only if that flag is set.
			if !enable {
				n.replica.SetReadLease(false)
				select { // an earlier promise is valid for an election timeout
				case <-ctx.Done():
					return nil
				case <-time.After(n.cfg.ElectionTimeout):
				}
			}
			if err := n.updateMemberFile(func(f *memberfile.File) { f.ReadLease = enable }); err != nil {
				return fmt.Errorf("save the state of the read lease: %w", err)
			}
			// Grant read leases only after ReadLease is saved in member.json, so that the member
			// honors them after a restart.
			if enable {
				n.replica.SetReadLease(true)
			}
			leaseEnabled = enable
		}
		select {
		case <-ctx.Done():
			return nil
		case <-changed:
		}
	}
}
