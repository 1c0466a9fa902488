package memberfile

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"

	"github.com/concord-kv/concord/internal/storage/vfs"
)

// BranchesName is the name of the file that contains [Branches]. It is a separate file, because older
// programs reject a member.json with unknown fields.
const BranchesName = "branches.json"

// Branches describes the history of a cluster that a member belongs to. Each recovery from one member starts a
// new history. The file exists only after a recovery or a conflict.
type Branches struct {
	// Recoveries are the recoveries that have led to the history of this member, oldest first.
	Recoveries []Recovery `json:"recoveries,omitempty"`
	// Others are the members of other histories that have responded. Each of them means a conflict.
	Others []Other `json:"others,omitempty"`
	// Discardable is set if the member has found the conflict while it ran without the option to rejoin. Only then does a
	// start with that option discard the data. An option that was set before the conflict must not decide it.
	Discardable bool `json:"discardable,omitempty"`
	// Keepable is like Discardable, for the option to keep the data.
	Keepable bool `json:"keepable,omitempty"`
}

// Recovery is the start of a history. Members also send it to each other.
type Recovery struct {
	// ID is random, and never 0.
	ID uint64 `json:"id,string"`
	// Member is the ID of the recovered member.
	Member uint64 `json:"member,string"`
	// OldCluster is the previous cluster ID if the recovery has changed it. Removed is then empty.
	OldCluster uint64 `json:"old_cluster,string,omitempty"`
	// Removed and Addrs are the IDs and the peer addresses of the other members.
	Removed []uint64 `json:"removed"`
	Addrs   []string `json:"addrs"`
}

// Lineage returns the current ID of a cluster, and the IDs that it had before these recoveries.
func Lineage(cluster uint64, recoveries []Recovery) []uint64 {
	ids := []uint64{cluster}
	for _, r := range recoveries {
		if r.OldCluster != 0 {
			ids = append(ids, r.OldCluster)
		}
	}
	return ids
}

// Other is a member of another history. Members also send it to each other.
type Other struct {
	Member uint64   `json:"member,string"`
	Name   string   `json:"name"`
	Addrs  []string `json:"addrs"`
	// Older is true if a recovery has separated this history from the other one. Newer is true if a recovery has
	// separated the other history from this one. Both are true after two recoveries from one cluster.
	Older bool `json:"older,omitempty"`
	Newer bool `json:"newer,omitempty"`
	// HadLeader is true if the other member has ever reported a leader.
	HadLeader bool `json:"had_leader,omitempty"`
}

// Completed returns the recoveries that have taken effect. A recovery saves this file before it removes the other members,
// so the last one in the file may have been interrupted. self is the ID of this member. removed reports whether the
// state of this member records the removal of an ID.
func (b *Branches) Completed(self uint64, removed func(id uint64) bool) []Recovery {
	n := len(b.Recoveries)
	if n == 0 {
		return b.Recoveries
	}
	last := &b.Recoveries[n-1]
	removesMembersHere := last.Member == self && len(last.Removed) > 0
	if removesMembersHere && !removed(last.Removed[0]) {
		return b.Recoveries[:n-1]
	}
	return b.Recoveries
}

// LoadBranches reads the file in dir. It returns the zero value if the file is missing, and a [CorruptError] if
// the file is damaged.
func LoadBranches(fsys vfs.FS, dir string) (b Branches, err error) {
	path := filepath.Join(dir, BranchesName)
	data, err := read(fsys, path)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return b, nil
	case err != nil:
		return b, fmt.Errorf("read %s: %w", path, err)
	}
	if err := json.Unmarshal(data, &b); err != nil {
		return Branches{}, &CorruptError{File: path, Reason: err.Error()}
	}
	return b, nil
}

// SaveBranches atomically and durably replaces the file in dir.
func SaveBranches(fsys vfs.FS, dir string, b Branches) error {
	path := filepath.Join(dir, BranchesName)
	data, err := json.MarshalIndent(b, "", "  ")
	if err == nil {
		err = vfs.ReplaceFile(fsys, path, append(data, '\n'))
	}
	if err != nil {
		return fmt.Errorf("save %s: %w", path, err)
	}
	return nil
}
