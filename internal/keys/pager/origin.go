package pager

import (
	"context"

	"github.com/concord-kv/concord/kv"
)

// Origin remembers which cluster has served a sequence of reads. Revisions cannot show this,
// because a recreated cluster reuses revision numbers. The reads must not be concurrent.
type Origin struct {
	cluster  kv.ClusterID
	revision kv.Revision // the highest current revision in a linearizable response
	isEtcd   bool
}

// Cluster returns the ID of the cluster that has answered the reads, or 0 before the first
// response.
func (o *Origin) Cluster() kv.ClusterID { return o.cluster }

// IsEtcd reports whether etcd has answered one of the reads; see [MarkEtcd].
func (o *Origin) IsEtcd() bool { return o.isEtcd }

type originKey struct{}

// Bind returns a context whose reads must all come from the same cluster. A network client
// remembers that cluster in o, and checks each response with [SameOrigin]. A context that is
// already bound is returned unchanged.
func (o *Origin) Bind(ctx context.Context) context.Context {
	if ctx.Value(originKey{}) != nil {
		return ctx
	}
	return context.WithValue(ctx, originKey{}, o)
}

// SameOrigin reports whether a response comes from the same cluster as the earlier responses for
// ctx. A network client calls it for each response. It returns true if ctx has no [Origin].
func SameOrigin(ctx context.Context, level kv.ReadLevel, cluster kv.ClusterID, revision kv.Revision) bool {
	o, _ := ctx.Value(originKey{}).(*Origin)
	switch {
	case o == nil:
		return true
	// A restored cluster can keep its ID, so also check that the revision has not gone backwards.
	case o.cluster != 0 && o.cluster != cluster, level == kv.Strong && revision < o.revision:
		return false
	case level == kv.Strong:
		o.revision = revision
	}
	o.cluster = cluster
	return true
}

// MarkEtcd records in the [Origin] of ctx, if it has one, that etcd has answered a read.
func MarkEtcd(ctx context.Context) {
	if o, _ := ctx.Value(originKey{}).(*Origin); o != nil {
		o.isEtcd = true
	}
}
