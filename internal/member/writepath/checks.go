package writepath

import (
	"cmp"

	"github.com/concord-kv/concord/internal/replica"
	"github.com/concord-kv/concord/kv"
)

// Exception is a set of checks that a proposal skips. The zero value skips none.
type Exception uint8

const (
	// DuringConflict allows a proposal while a conflict with another cluster forbids writes.
	DuringConflict Exception = 1 << iota
	// ConflictChecked means that the request has passed [Path.CheckConflict] before it reserved
	// memory or read keys. The check is not repeated.
	ConflictChecked
	// DuringQuarantine allows a proposal, and returns its result, although the data of this member
	// may be wrong.
	DuringQuarantine
	// WithoutResources allows a proposal while this member lacks memory, disk space or its data
	// directory.
	WithoutResources
	// BelowLevel allows a proposal before the cluster has the feature level at which members serve.
	BelowLevel

	// Always is for the commands with which the cluster maintains itself.
	Always = DuringConflict | DuringQuarantine | WithoutResources | BelowLevel
)

// CheckConflict returns an error while a conflict with another cluster forbids writes.
func (p *Path) CheckConflict() error { return p.host.Conflict() }

func (p *Path) checkConflict(except Exception) error {
	if except&(DuringConflict|ConflictChecked) != 0 {
		return nil
	}
	return p.CheckConflict()
}

func (p *Path) checkQuarantine(except Exception) error {
	if except&DuringQuarantine != 0 || !p.Quarantined() {
		return nil
	}
	return p.StopReason()
}

func (p *Path) checkResources(except Exception) error {
	if except&WithoutResources != 0 {
		return nil
	}
	return cmp.Or(p.CheckBlocked(), p.checkDirectory())
}

// checkCommand makes the checks that follow the encoding of a command.
func (p *Path) checkCommand(cmd []byte, except Exception) error {
	if err := p.checkQuarantine(except); err != nil {
		return err
	}
	return cmp.Or(p.host.Machine.CheckProposable(cmd), p.checkResources(except))
}

// checkResult returns the result of an applied command, or the error of the state machine.
func (p *Path) checkResult(result any, except Exception) (any, error) {
	if except&DuringQuarantine == 0 && p.hasDifference() {
		// While the proposal was pending, this member's data was found to differ from the
		// majority's. Its result may be wrong, so report an unknown outcome.
		return nil, kv.ErrUnavailable
	}
	if err, ok := result.(error); ok {
		return nil, err
	}
	return result, nil
}

// ErrLacksMemory wraps [kv.ErrNoLeader], so clients try another member.
var ErrLacksMemory = &kv.Error{
	Code: kv.Unavailable, Err: kv.ErrNoLeader,
	Message: "this member has reached its memory limit, so it cannot follow the leader; nothing was done, use another member",
}

// CheckBlocked returns an error if this member cannot follow the leader because its disk or memory
// is full. The error wraps [kv.ErrNoLeader], so clients try another member instead of waiting for a
// timeout.
func (p *Path) CheckBlocked() error {
	if p.replica.Paused() {
		return ErrLacksMemory
	}
	if p.host.WAL.DiskFull() && p.host.Status().Blocked {
		return &kv.Error{
			Code: kv.Unavailable, Err: kv.ErrNoLeader,
			Message: "the disk of this member is full, so it cannot follow the leader; nothing was done, use another member",
		}
	}
	return nil
}

// checkDirectory returns an error if this member has lost its data directory. Without this check, a
// write would hang instead of failing.
func (p *Path) checkDirectory() error {
	if p.replica.Fault() == replica.FaultNoDirectory {
		return &kv.Error{Code: kv.Unavailable, Err: kv.ErrNoLeader, Message: "this member has lost its data directory; nothing was done"}
	}
	return nil
}
