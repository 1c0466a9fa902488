package etcdfile

import (
	"hash/crc32"

	"github.com/concord-kv/concord/kv"
)

// Hash returns the result of etcd's HashKV at revision to, which must not be zero. It is
// a CRC-32C of all records in the etcd file up to that revision. Of the records before
// the compacted revision, only those that are current at revision to are included.
//
// An etcd with the same history returns the same hash, with two exceptions, because
// Concord does not store the required data: the position of a key in a transaction that
// was compacted long ago, and hashes during a compaction. Source: etcd,
// server/storage/mvcc/hash.go and kvstore.go.
func Hash(img *kv.StoreView, to kv.Revision) (uint32, error) {
	table := crc32.MakeTable(crc32.Castagnoli)
	sum := crc32.Checksum([]byte(bucketKey), table)
	current, err := img.Range(&kv.Range{Key: []byte{0}, End: []byte{0}, Revision: to, CountOnly: true})
	if err != nil {
		return 0, err
	}
	var line []byte
	err = img.Versions(to, func(sub int64, ev kv.Event) bool {
		k := &ev.KV
		deleted := ev.Type == kv.DeleteEvent
		switch {
		case deleted && k.ModRevision == img.Compacted:
			return true // some etcd versions retain this record and others do not
		case k.ModRevision <= img.Compacted && current.Count > 0 && !isLatest(img, k, to):
			return true // the record is compacted; etcd includes such records only if the store has no keys
		}
		line = appendRevision(line[:0], k.ModRevision, sub, deleted)
		line = appendRecord(line, &ev)
		sum = crc32.Update(sum, table, line)
		return true
	})
	return sum, err
}

// isLatest reports whether k was the current version of its key at the given revision.
func isLatest(img *kv.StoreView, k *kv.KeyValue, at kv.Revision) bool {
	res, err := img.Range(&kv.Range{Key: k.Key, Revision: at, KeysOnly: true})
	return err == nil && len(res.KVs) == 1 && res.KVs[0].ModRevision == k.ModRevision
}
