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

// Branches records which line of its cluster's history a member belongs to. Each recovery of the cluster from a single member
// starts a new line. A conflict means that members of another line are still running. The file branches.json exists only after
// a recovery or a conflict.
type Branches struct {
	// Recoveries lists the recoveries of the cluster (each from a single member) from which this member's data descends, oldest first.
	Recoveries []Recovery `json:"recoveries,omitempty"`
	// Others lists the members that have responded to this member, but that a recovery has separated from it. Each such member is a
	// conflict, because two parts of the cluster continue independently.
	Others []Other `json:"others,omitempty"`
	// Discardable permits a start with --rejoin to discard this member's data. It is set if the member, while it ran without --rejoin, has
	// found that a recovery has split the cluster; see the field Others. Without this flag, a --rejoin option that an operator had set
	// earlier and forgotten would decide which part of the cluster loses its data.
	Discardable bool `json:"discardable,omitempty"`
	// Keepable permits a start with --keep-data to choose this member's data over that of the members in the field Others. It is set if
	// the member, while it ran without --keep-data, has found that a recovery has separated it from those members.
	Keepable bool `json:"keepable,omitempty"`
}

// Recovery describes one recovery of a cluster from a single member. Members store it in branches.json, and
// also send it to each other.
type Recovery struct {
	// ID is random, and never 0.
	ID uint64 `json:"id,string"`
	// Member is the ID of the recovered member.
	Member uint64 `json:"member,string"`
	// OldCluster is the previous cluster ID if the recovery has given the cluster a new ID. In that case, the field Removed is empty.
	OldCluster uint64 `json:"old_cluster,string,omitempty"`
	// Removed and Addrs are the IDs and the peer addresses of the members that the recovery has removed from the cluster.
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

// Other describes a member that a recovery has separated from this member, and that continues independently. Members also send
// this record to each other.
type Other struct {
	Member uint64   `json:"member,string"`
	Name   string   `json:"name"`
	Addrs  []string `json:"addrs"`
	// Older is true if this member's data comes from a recovery in which the other member took no part. Newer is true if the
	// other member's data comes from a recovery in which this member took no part. Both are true if each side was recovered
	// separately from the same cluster.
	Older bool `json:"older,omitempty"`
	Newer bool `json:"newer,omitempty"`
	// HadLeader is true if the other member has ever reported a leader.
	HadLeader bool `json:"had_leader,omitempty"`
}

// Completed returns the recoveries that have taken effect. A recovery saves branches.json before it removes the other members, so the
// last recovery in the file may have been interrupted. self is the ID of this member. removed reports whether the state of this member
// records the removal of an ID.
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
