package start

import (
	"encoding/json"

	"github.com/concord-kv/concord/internal/storage/memberfile"
)

// originRecord is the bootstrap record of a member that has not formed its cluster. The origin is
// stored there, because 0.8.0 rejects unknown fields anywhere else in member.json.
type originRecord struct {
	ID     uint64 `json:"id,string"`
	Origin uint64 `json:"origin,string"`
}

// Origin returns the ID of the earlier cluster from which a data directory comes, or 0 if none is
// known. For a [Joining] member, it is the cluster of the discarded data. For a member of a
// restored cluster, it is the cluster of the backup.
func Origin(f memberfile.File) uint64 {
	var r originRecord
	_ = json.Unmarshal(f.Bootstrap, &r) // the start of the member reports an invalid record
	return r.Origin
}

// WithOrigin returns f with the given [Origin], and without any other state of the bootstrap. Call
// it again after a change of the member ID.
func WithOrigin(f memberfile.File, cluster uint64) memberfile.File {
	f.Bootstrap = nil
	if cluster != 0 {
		f.Bootstrap, _ = json.Marshal(originRecord{ID: f.ID, Origin: cluster}) // two numbers
	}
	return f
}
