// Package etcdfile reads and writes the database files of etcd members. This is the
// format that "etcdctl snapshot save" creates and "etcdutl snapshot restore" reads.
//
// The layout is that of etcd 3.7: server/storage/schema (buckets and keys),
// server/storage/mvcc/revision.go and kvstore.go (revisions), server/lease/leasepb and
// server/etcdserver/api/membership. The file itself is a go.etcd.io/bbolt database.
//
// etcd has no TTL for single keys. A key with its own TTL is therefore attached to a
// lease that expires at the same time (see [TTLLease]). HashKV computes its result from
// the same records.
package etcdfile
