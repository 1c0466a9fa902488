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

// inspectIdentity returns the content of member.json, or zero if that file is not valid. It also classifies the data directory, without
// reading the log or the snapshots.
//
// It calls damage() for each damaged or missing file, and if member.json says that log entries were lost. It does not report a missing
// log; the caller must do that.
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
			// Do not use corrupt.Error(), because that text ends with advice for the operator, and the caller adds its own advice.
			damage(fmt.Errorf("%s is damaged: %s", corrupt.File, corrupt.Reason))
		}
	}
	return member, state, nil
}
