package memberfile

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"

	"github.com/concord-kv/concord/internal/storage/vfs"
)

// ReasonName is the name of the file that contains [File].Reason. It is no field of member.json,
// because 0.8.0 rejects unknown fields there.
const ReasonName = "member.reason"

// Reason says why [File].DataMismatch is set.
type Reason string

const (
	// AnyReason means that both of the following reasons can apply. Releases up to 0.5.0 store no
	// reason, so this is also the result if the file [ReasonName] is missing, damaged or outdated.
	AnyReason Reason = ""
	// WrongData means that the member's data differed from that of the majority.
	WrongData Reason = "wrong-data"
	// Conflict means that the member has found another cluster with its name, or a clone of itself.
	Conflict Reason = "conflict"
)

// SetMismatch sets DataMismatch and Reason.
func (f *File) SetMismatch(wrongData, conflict bool) {
	f.DataMismatch = wrongData || conflict
	switch {
	case wrongData == conflict:
		f.Reason = AnyReason
	case wrongData:
		f.Reason = WrongData
	default:
		f.Reason = Conflict
	}
}

// MayHave reports whether DataMismatch is set, and r can be its reason.
func (f File) MayHave(r Reason) bool {
	possible := f.Reason == r || f.Reason == AnyReason
	return f.DataMismatch && possible
}

// encodeReason binds r to one run of the member. In stored data, a release up to 0.5.0 can have set
// DataMismatch for another reason without changing the file, but it has raised StartCount first.
func (f File) encodeReason(r Reason) []byte {
	return fmt.Appendf(nil, "%d %d %s\n", f.ID, f.StartCount, r)
}

func loadReason(fsys vfs.FS, dir string, f File) Reason {
	stored, _ := read(fsys, filepath.Join(dir, ReasonName)) // AnyReason is always safe
	for _, r := range []Reason{WrongData, Conflict} {
		if bytes.Equal(stored, f.encodeReason(r)) {
			return r
		}
	}
	return AnyReason
}

// replaceWithReason is [replace] for a file with DataMismatch. The reason is missing while
// member.json changes, so that no crash combines it with another version of that file.
func replaceWithReason(fsys vfs.FS, dir string, f File) error {
	path := filepath.Join(dir, ReasonName)
	if err := fsys.Remove(path); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	if err := fsys.SyncDir(dir); err != nil {
		return err
	}
	// Save twice, so that the fallback copy of member.json also has DataMismatch set. A member that
	// fell back to a copy without this flag could discard writes that no other member has.
	for range 2 {
		if err := replace(fsys, dir, f); err != nil {
			return err
		}
	}
	err := writeAndSync(fsys, path, f.encodeReason(f.Reason))
	if err != nil && !vfs.IsNoSpace(err) { // a full disk leaves AnyReason
		return err
	}
	return fsys.SyncDir(dir)
}
