package backup

import (
	"errors"
	"fmt"
	"io/fs"

	"github.com/concord-kv/concord/internal/storage/memberfile"
	"github.com/concord-kv/concord/internal/storage/start"
	"github.com/concord-kv/concord/internal/storage/vfs"
	"github.com/concord-kv/concord/kv"
)

// inspectIdentity reads member.json and classifies the data directory. It reports damaged or
// missing files to the callback. If member.json is invalid, the first result is zero.
//
// The caller must check the log and the snapshots itself, including whether the log exists.
func inspectIdentity(fsys vfs.FS, dir string, damage func(error)) (member memberfile.File, state start.State, err error) {
	facts, identityErr, err := start.Inspect(fsys, dir)
	if _, newer := errors.AsType[*memberfile.FormatError](err); newer {
		err = kv.Errorf(kv.FailedPrecondition, "%w", err)
	}
	if err != nil {
		return member, state, err
	}
	state = start.Decide(facts, start.Options{}).State
	switch {
	case facts.Identity == start.Valid:
		member = facts.File
	case state == start.New:
		return member, state, fmt.Errorf("not a data directory: file %s not found; specify the data directory of a member: %w",
			memberfile.Name, fs.ErrNotExist)
	case facts.Identity == start.Missing:
		damage(fmt.Errorf("%s is missing", memberfile.Name))
	}
	if member.LogLost {
		damage(errors.New("the log lacks entries that this member has acknowledged"))
	}
	_, branchesErr := memberfile.LoadBranches(fsys, dir)
	for _, err := range []error{identityErr, branchesErr} {
		if corrupt, ok := errors.AsType[*memberfile.CorruptError](err); ok {
			// Do not use corrupt.Error(), because that text ends with advice for the operator, and
			// the caller adds its own advice.
			damage(fmt.Errorf("%s is damaged: %s", corrupt.File, corrupt.Reason))
		}
	}
	return member, state, nil
}
