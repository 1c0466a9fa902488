package memberfile

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"hash/crc32"
	"io/fs"
	"path/filepath"

	"github.com/concord-kv/concord/internal/storage/vfs"
)

// BranchesName is the name of the file that records disaster recoveries; see [Branches]. This data
// cannot be in member.json, because 0.8.0 rejects unknown fields there.
const BranchesName = "branches.json"

// Branches is the content of branches.json, which exists only after a disaster recovery or a
// conflict.
//
// A recovery forks the cluster's history, like a Git branch. The file says which branch this member
// is on, and which members still run on another.
type Branches struct {
	// Recoveries lists the disaster recoveries that this member's data has gone through, oldest
	// first. Each one rebuilt the cluster from a single member.
	Recoveries []Recovery `json:"recoveries,omitempty"`
	// Others lists former members that a disaster recovery has excluded from this cluster, but that
	// have responded since then. They show that the cluster has split into two independent parts.
	Others []Other `json:"others,omitempty"`
	// Discardable is true if the next start may use --rejoin to discard this member's data, because
	// a disaster recovery has split the cluster.
	//
	// Discardable stays false while the member already runs with --rejoin, so that a forgotten flag
	// cannot cause data loss.
	Discardable bool `json:"discardable,omitempty"`
	// Keepable is true if the next start may use --keep-data to resolve a split of the cluster
	// after a disaster recovery.
	//
	// Keepable stays false while the member already runs with --keep-data, so that a forgotten flag
	// does not decide which data is kept.
	Keepable bool `json:"keepable,omitempty"`
}

// Recovery describes one recovery of a cluster from a single member. Members store it in
// branches.json, and also send it to each other.
type Recovery struct {
	// ID is random, and never 0.
	ID uint64 `json:"id,string"`
	// Member is the ID of the recovered member.
	Member uint64 `json:"member,string"`
	// OldCluster is the previous cluster ID if the recovery has given the cluster a new ID. In that
	// case, the field Removed is empty.
	OldCluster uint64 `json:"old_cluster,string,omitempty"`
	// Removed and Addrs are the IDs and the peer addresses of the members that the recovery has
	// removed from the cluster.
	Removed []uint64 `json:"removed"`
	Addrs   []string `json:"addrs"`
	// LastTerm and LastIndex are the end of the recovered member's log before the recovery, and
	// UnixMilli is the time of the recovery. They are 0 if the recovery has not recorded them.
	LastTerm  uint64 `json:"last_term,string,omitempty"`
	LastIndex uint64 `json:"last_index,string,omitempty"`
	UnixMilli int64  `json:"unix_milli,string,omitempty"`
}

// Lineage returns all IDs that a cluster has had: first its current ID, and then the old IDs that
// the given disaster recoveries have replaced.
func Lineage(cluster uint64, recoveries []Recovery) []uint64 {
	ids := []uint64{cluster}
	for _, r := range recoveries {
		if r.OldCluster != 0 {
			ids = append(ids, r.OldCluster)
		}
	}
	return ids
}

// Other describes a former peer that now belongs to a separate cluster, because a disaster recovery
// has split the original cluster. Members store this struct, and also send it to each other.
type Other struct {
	Member uint64   `json:"member,string"`
	Name   string   `json:"name"`
	Addrs  []string `json:"addrs"`
	// Older is true if the other member has missed a disaster recovery that this member went
	// through. Newer is true in the opposite case. Both are true if the two members were recovered
	// separately from the same cluster.
	Older bool `json:"older,omitempty"`
	Newer bool `json:"newer,omitempty"`
	// HadLeader is true if the other member has ever reported that its cluster has a leader.
	HadLeader bool `json:"had_leader,omitempty"`
}

// Completed returns the disaster recoveries that have finished. self is this member's ID. The
// callback must report whether the local state lists a member as removed.
func (b *Branches) Completed(self uint64, removed func(id uint64) bool) []Recovery {
	n := len(b.Recoveries)
	if n == 0 {
		return b.Recoveries
	}
	// Check only the last recovery, because all earlier ones have finished. A recovery is finished
	// once the members in its Removed list have been removed from the cluster.
	last := &b.Recoveries[n-1]
	removesMembersHere := last.Member == self && len(last.Removed) > 0
	if removesMembersHere && !removed(last.Removed[0]) {
		return b.Recoveries[:n-1]
	}
	return b.Recoveries
}

// branchesFile is the JSON format of branches.json.
type branchesFile struct {
	Branches
	// Checksum is the CRC-32C of the file's bytes before this field, in hexadecimal. Stored files
	// of releases up to 0.4.0 lack it.
	Checksum string `json:"checksum"`
}

// branchesChecksum computes the value of [branchesFile.Checksum] for an encoded file.
func branchesChecksum(data []byte) string {
	content, _, _ := bytes.Cut(data, []byte(`"checksum":`))
	return fmt.Sprintf("%08x", crc32.Checksum(content, crc32.MakeTable(crc32.Castagnoli)))
}

func (b *Branches) encode() ([]byte, error) {
	file := branchesFile{Branches: *b}
	data, err := json.MarshalIndent(file, "", "  ")
	if err != nil {
		return nil, err
	}
	file.Checksum = branchesChecksum(data)
	return json.MarshalIndent(file, "", "  ")
}

// LoadBranches reads the file branches.json in dir. It returns the zero value if the file is
// missing, and a [CorruptError] if the file is damaged.
func LoadBranches(fsys vfs.FS, dir string) (b Branches, err error) {
	path := filepath.Join(dir, BranchesName)
	data, err := read(fsys, path)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return b, nil
	case err != nil:
		return b, fmt.Errorf("read %s: %w", path, err)
	}
	var file branchesFile
	if err := json.Unmarshal(data, &file); err != nil {
		return Branches{}, &CorruptError{File: path, Reason: err.Error()}
	}
	if file.Checksum != "" && file.Checksum != branchesChecksum(data) {
		return Branches{}, &CorruptError{File: path, Reason: "the content does not match the checksum"}
	}
	return file.Branches, nil
}

// SaveBranches writes b to the file branches.json in dir, atomically and durably.
func SaveBranches(fsys vfs.FS, dir string, b Branches) error {
	path := filepath.Join(dir, BranchesName)
	data, err := b.encode()
	if err == nil {
		err = vfs.ReplaceFile(fsys, path, append(data, '\n'))
	}
	if err != nil {
		return fmt.Errorf("save %s: %w", path, err)
	}
	return nil
}
