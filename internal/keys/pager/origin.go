package pager

import (
	"context"

	"github.com/concord-kv/concord/kv"
)

// Origin identifies the cluster that has served a sequence of reads. A revision alone does not identify a state,
// because a cluster that was created again uses the same revisions for other keys. The reads must not be concurrent.
type Origin struct {
	cluster  kv.ClusterID
	revision kv.Revision // the highest current revision in a linearizable response
}

// Cluster returns the cluster of the responses, or 0 before the first one.
func (o *Origin) Cluster() kv.ClusterID { return o.cluster }

type originKey struct{}

// Bind returns a context in which a network client checks that all reads are served by the same cluster, which o records; see [SameOrigin].
// If ctx is already bound to an Origin, Bind returns ctx unchanged.
func (o *Origin) Bind(ctx context.Context) context.Context {
	if ctx.Value(originKey{}) != nil {
		return ctx
	}
	return context.WithValue(ctx, originKey{}, o)
}

// SameOrigin reports whether a response comes from the same cluster as the earlier responses of the [Origin] in ctx. Without an
// Origin, it returns true. A network client calls it with the cluster ID and the current revision of each response. A restored
// cluster can keep its ID, so a lower revision in a linearizable read also counts as another cluster.
func SameOrigin(ctx context.Context, level kv.ReadLevel, cluster kv.ClusterID, revision kv.Revision) bool {
	o, _ := ctx.Value(originKey{}).(*Origin)
	switch {
	case o == nil:
		return true
	case o.cluster != 0 && o.cluster != cluster, level == kv.Strong && revision < o.revision:
		return false
	case level == kv.Strong:
		o.revision = revision
	}
	o.cluster = cluster
	return true
}
