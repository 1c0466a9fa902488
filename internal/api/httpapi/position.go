package httpapi

import (
	"fmt"
	"strconv"
	"strings"

	"github.com/concord-kv/concord/internal/api/wire"
	"github.com/concord-kv/concord/kv"
)

// Position is the ID of a server-sent event, in the form REVISION@CLUSTER. The revision alone would
// be ambiguous: a recreated cluster uses the same revision numbers again, but has another cluster
// ID.
type Position struct {
	Revision kv.Revision
	// Cluster is 0 if the client has sent only a revision.
	Cluster kv.ClusterID
}

func (p Position) String() string {
	out := strconv.AppendInt(make([]byte, 0, 40), int64(p.Revision), 10)
	return string(strconv.AppendUint(append(out, '@'), uint64(p.Cluster), 16))
}

// LastPosition returns the position after which the client wants to resume a stream. It reads the
// header Last-Event-ID, which browsers send when they reconnect, or else the query parameter
// "after". The result ok is false if the request has neither.
func (r *Request) LastPosition() (_ Position, ok bool, _ error) {
	text, source := r.Header.Get("Last-Event-ID"), "header Last-Event-ID"
	if text == "" {
		text, source = r.Params.Text("after"), "parameter after"
	}
	if text == "" && !r.Params.Has("after") {
		return Position{}, false, r.Params.Err()
	}
	revision, cluster, hasCluster := strings.Cut(text, "@")
	n, badRevision := strconv.ParseInt(revision, 10, 64)
	id, badCluster := strconv.ParseUint(cluster, 16, 64)
	if badRevision != nil || n < 0 || hasCluster && (badCluster != nil || id == 0) {
		return Position{}, false, kv.WithNextStep(kv.Errorf(kv.InvalidArgument, "invalid revision %q in the %s", shorten(text), source),
			"use the ID of the last event that was received")
	}
	return Position{kv.Revision(n), kv.ClusterID(id)}, true, nil
}

// OtherCluster returns the error for a request that is meant for a different cluster. own is the ID
// of this member's cluster.
func OtherCluster(own kv.ClusterID) error {
	return fmt.Errorf("%w: this member belongs to cluster %s; nothing was done", wire.ErrOtherCluster, own)
}
