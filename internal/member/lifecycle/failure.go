package lifecycle

import (
	"context"
	"errors"
	"path/filepath"
	"slices"
	"time"

	"github.com/concord-kv/concord/internal/member/peercall"
	"github.com/concord-kv/concord/internal/storage/memberfile"
	"github.com/concord-kv/concord/internal/storage/snapshot"
	"github.com/concord-kv/concord/internal/storage/vfs"
	"github.com/concord-kv/concord/internal/storage/wal"
	"github.com/concord-kv/concord/kv"
)

// ErrNoAnswer means that no member has accepted or refused a [FailureRequest].
var ErrNoAnswer = errors.New("no other member with a leader responds, so this data may be needed")

// healWait limits how long a member with damaged data searches for its cluster, in election
// timeouts.
const healWait = 12

// DamageError is the error of a start that has failed because of damaged data. A new copy of the
// data from the other members would repair the member.
type DamageError struct{ Err error }

func (e *DamageError) Error() string { return e.Err.Error() }

func (e *DamageError) Unwrap() error { return e.Err }

type (
	// FailureRequest tells another member why the sender has failed.
	FailureRequest struct {
		Cause   string       `json:"failure"`
		Cluster kv.ClusterID `json:"cluster,string"`
		Member  kv.MemberID  `json:"member,string"`
		// Committed is set only if the sender wants the cluster to replace its damaged data. It is
		// the position of the last committed entry that is still readable in the sender's log.
		Committed *wal.Position `json:"committed,omitempty"`
		// Recovery is the ID of the last disaster recovery of the member's cluster, or 0 if there
		// was none.
		Recovery uint64 `json:"recovery,string"`
		// Addrs identifies the sender by its peer addresses. It is set only if the sender cannot
		// start. Both IDs in the request are then 0.
		Addrs []string `json:"addrs,omitempty"`
		// Name is set if the sender cannot start and has no record of an earlier run, so that it
		// may be a new member. It identifies the sender if Addrs is empty.
		Name string `json:"name,omitempty"`
	}
	// FailureResponse is the response to a [FailureRequest].
	FailureResponse struct {
		// Copy means that another process is running with the same member ID as the requester.
		Copy bool `json:"copy,omitempty"`
		// Addrs are the peer addresses of the other members.
		Addrs []string `json:"addrs,omitempty"`
	}
)

// LastSeparation is like [LastRecovery], but skips the recoveries that have neither removed a
// member nor changed the cluster ID. A copy of a data directory is still a copy after those.
func LastSeparation(all []memberfile.Recovery) uint64 {
	for _, r := range slices.Backward(all) {
		if len(r.Removed) > 0 || r.OldCluster != 0 {
			return r.ID
		}
	}
	return 0
}

// LastRecovery returns the ID of the last disaster recovery, or 0 if there is none. The ID
// distinguishes a recovered cluster from the original cluster.
func LastRecovery(all []memberfile.Recovery) uint64 {
	if len(all) == 0 {
		return 0
	}
	return all[len(all)-1].ID
}

// NewFailureRequest returns a request that only reports a failure of the member id.
func NewFailureRequest(id memberfile.File, cause error) FailureRequest {
	if damage, ok := errors.AsType[*DamageError](cause); ok {
		cause = damage // without the advice
	}
	return FailureRequest{Cause: cause.Error(), Cluster: kv.ClusterID(id.ClusterID), Member: kv.MemberID(id.ID)}
}

// LastReadableCommit returns the index and term of the last entry that a member with damaged data
// knows to be committed. It consults the newest snapshot, and the log up to the damage.
func LastReadableCommit(files vfs.FS, dir string) *wal.Position {
	log, _ := wal.Verify(files, filepath.Join(dir, "wal")) // covers the part before the damage
	last := wal.Position{Index: log.State.Commit, Term: log.CommitTerm}
	snapshots, err := snapshot.Open(files, filepath.Join(dir, "snap"), snapshot.Options{})
	if err != nil {
		return &last
	}
	if list := snapshots.List(); len(list) > 0 && list[0].Index > last.Index {
		last = wal.Position{Index: list[0].Index, Term: list[0].Term}
	}
	return &last
}

// SendFailure tells one peer that this member has failed. It returns ErrNoAnswer if no peer accepts
// or refuses the request in time. It calls addrs before each round of attempts.
func SendFailure(
	ctx context.Context, request FailureRequest, peers peercall.Client, addrs func() []string, electionTimeout time.Duration,
) (response FailureResponse, err error) {
	ctx, cancel := context.WithTimeout(ctx, healWait*electionTimeout+2*time.Second)
	defer cancel()
	for {
		for _, addr := range addrs() {
			err = peers.Call(ctx, addr, request, &response)
			refused := kv.CodeOf(err) == kv.FailedPrecondition
			if err == nil || refused {
				return response, err
			}
		}
		select {
		case <-ctx.Done():
			return response, ErrNoAnswer
		case <-time.After(electionTimeout / 2):
		}
	}
}
