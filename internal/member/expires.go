package member

import (
	"context"
	"time"

	"github.com/concord-kv/concord/internal/keys/clusterclock"
	"github.com/concord-kv/concord/internal/member/events"
	"github.com/concord-kv/concord/kv"
)

// Below feature level 5, a member with an older program would stop at a put with [kv.Op.Expires].
// The member that receives such a put converts the time to a TTL. For that, it must predict the
// cluster time of the put's log entry.

// writeSample is the cluster time of a log entry, and when this member began to propose it. It
// holds only within its term, because the cluster time stops during an election.
type writeSample struct {
	clusterclock.Reading
	term kv.Term
}

const (
	// maxSampleDuration excludes slow writes as samples. A prediction from such a sample would make
	// the next key expire early by this duration.
	maxSampleDuration = 500 * time.Millisecond
	// maxSampleAge limits the effect of clocks that run at different rates.
	maxSampleAge = time.Minute
)

// runTxnWithTTLs is like [Node.runTxn], but first converts the expiry times of t to TTLs.
func (n *Node) runTxnWithTTLs(ctx context.Context, c *events.Call, t kv.Txn, size int64) (kv.TxnResult, error) {
	_, _, term := n.Identity()
	sent := time.Now()
	clusterclock.RemoveExpires(&t, n.nextEntryTime(term))
	res, err := n.runTxn(ctx, c, &t, size)
	if err == nil && time.Since(sent) < maxSampleDuration {
		n.lastWrite.Store(&writeSample{clusterclock.Reading{Cluster: res.Time, Local: sent}, term})
	}
	return res, err
}

// nextEntryTime predicts the cluster time of a command that this member proposes now. It returns 0
// if the time is unknown.
func (n *Node) nextEntryTime(term kv.Term) kv.Time {
	if lead := n.replica.Leadership(); lead.Term != 0 {
		return kv.Time(lead.Time)
	}
	sample := n.lastWrite.Load()
	if sample == nil || sample.term != term {
		return 0
	}
	age := time.Since(sample.Local).Round(time.Millisecond)
	predicted := sample.Cluster.Add(age)
	outdated := age > maxSampleAge || predicted < n.Status().Time // a repeated request returns an old time
	if outdated {
		return 0
	}
	return predicted
}
