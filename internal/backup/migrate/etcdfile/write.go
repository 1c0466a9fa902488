package etcdfile

import (
	"cmp"
	"crypto/rand"
	"encoding/binary"
	"encoding/json"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strconv"

	"github.com/concord-kv/concord/internal/sys/posix"
	"github.com/concord-kv/concord/kv"
)

// Options contains the required settings of [Write].
type Options struct {
	// Version is the etcd version of the file format, as x.y.z.
	Version string
}

// Write writes the content of img to a new etcd database file. It returns the file
// positioned at its start. The file has no name, so the operating system deletes it
// when it is closed. The caller must close img.
func Write(img *kv.StoreView, o Options) (_ *os.File, err error) {
	name := filepath.Join(cmp.Or(img.Scratch, os.TempDir()), "etcd-snapshot-"+rand.Text()+".tmp")
	f, err := posix.OpenFile(name, os.O_RDWR|os.O_CREATE|os.O_EXCL)
	if err != nil {
		return nil, fmt.Errorf("create the snapshot file: %w", err)
	}
	defer func() {
		if err != nil {
			_ = f.Close()
		}
	}()
	if err := os.Remove(f.Name()); err != nil {
		return nil, fmt.Errorf("create the snapshot file: %w", err)
	}
	w := &writer{img: img, version: o.Version, ttls: map[kv.LeaseID]bool{}, buckets: map[string]map[string][]byte{}}
	err = w.write(newPageWriter(f))
	if err == nil {
		_, err = f.Seek(0, 0)
	}
	if err != nil {
		return nil, fmt.Errorf("write the snapshot file: %w", err)
	}
	return f, nil
}

// writer writes the buckets of a file.
type writer struct {
	img     *kv.StoreView
	version string

	// buckets buffers the records of each bbolt bucket, by bucket name. The bucket with the store's
	// keys (bucketKey) is not buffered.
	buckets map[string]map[string][]byte
	ttls    map[kv.LeaseID]bool
	err     error // the first error
}

func (w *writer) write(pages *pageWriter) error {
	for _, name := range [...]string{bucketKey, bucketMeta, bucketLease, bucketAlarm, bucketCluster,
		bucketMembers, bucketRemoved, bucketAuth, bucketUsers, bucketRoles} {
		w.buckets[name] = map[string][]byte{}
	}
	keys := &bucketWriter{pages: pages}
	err := w.img.Versions(0, func(sub int64, ev kv.Event) bool {
		w.err = keys.add(w.change(sub, &ev))
		return w.err == nil
	})
	if err = cmp.Or(err, w.err); err != nil {
		return err
	}
	w.leases()
	w.meta()
	w.cluster()
	w.auth()
	var list []element
	for _, name := range slices.Sorted(maps.Keys(w.buckets)) {
		b := keys
		if name != bucketKey {
			b = &bucketWriter{pages: pages}
		}
		for _, key := range slices.Sorted(maps.Keys(w.buckets[name])) {
			w.err = cmp.Or(w.err, b.add([]byte(key), w.buckets[name][key]))
		}
		list = append(list, element{key: []byte(name), value: b.finish()})
	}
	return cmp.Or(w.err, pages.finish(list))
}

// change returns the record of a put or a delete.
func (w *writer) change(sub int64, ev *kv.Event) (key, value []byte) {
	deleted := ev.Type == kv.DeleteEvent
	key = appendRevision(make([]byte, 0, revisionBytes+1), ev.KV.ModRevision, sub, deleted)
	if ev.KV.Expires != 0 && ev.KV.Lease == 0 {
		w.ttls[TTLLease(ev.KV.Expires)] = true
	}
	return key, appendRecord(make([]byte, 0, len(ev.KV.Key)+len(ev.KV.Value)+64), ev)
}

func (w *writer) leases() {
	for l := range w.img.Leases {
		delete(w.ttls, l.ID) // the ID belongs to a real lease
		w.lease(l.ID, ttlSeconds(l.TTL), ttlSeconds(l.Left))
	}
	for id := range w.ttls { // write sorts the records
		left := ttlSeconds(ttlLeaseExpiry(id).Sub(w.img.Time))
		w.lease(id, left, left)
	}
}

func (w *writer) lease(id kv.LeaseID, ttl, left int64) {
	value := appendInt(nil, fieldLeaseID, int64(id))
	value = appendInt(value, fieldLeaseTTL, ttl)
	value = appendInt(value, fieldLeaseLeft, left)
	w.set(bucketLease, string(binary.BigEndian.AppendUint64(nil, uint64(id))), value)
}

// minorVersion returns version with the patch number 0, for example 3.7.0 for 3.7.2.
func minorVersion(version string) string {
	for i := len(version) - 1; i >= 0; i-- {
		if version[i] == '.' {
			return version[:i] + ".0"
		}
	}
	return version
}

func (w *writer) meta() {
	number := func(n uint64) []byte { return binary.BigEndian.AppendUint64(nil, n) }
	w.set(bucketMeta, "consistent_index", number(uint64(w.img.Index)))
	w.set(bucketMeta, "term", number(uint64(w.img.Term)))
	w.set(bucketMeta, "storageVersion", []byte(minorVersion(w.version)))
	if w.img.Compacted > 0 {
		compacted := appendRevision(nil, w.img.Compacted, 0, false)
		w.set(bucketMeta, "scheduledCompactRev", compacted)
		w.set(bucketMeta, "finishedCompactRev", compacted)
	}
	conf := struct {
		Voters    []uint64 `json:"voters"`
		Learners  []uint64 `json:"learners,omitempty"`
		AutoLeave bool     `json:"auto_leave"`
	}{}
	for i := range w.img.Members {
		if m := &w.img.Members[i]; m.Learner {
			conf.Learners = append(conf.Learners, uint64(m.ID))
		} else {
			conf.Voters = append(conf.Voters, uint64(m.ID))
		}
	}
	w.setJSON(bucketMeta, "confState", conf)
}

// member is the JSON encoding of a member in etcd.
type member struct {
	ID         uint64   `json:"id"`
	PeerURLs   []string `json:"peerURLs"`
	Learner    bool     `json:"isLearner,omitempty"`
	Name       string   `json:"name,omitempty"`
	ClientURLs []string `json:"clientURLs,omitempty"`
}

func (w *writer) cluster() {
	w.set(bucketCluster, "clusterVersion", []byte(minorVersion(w.version)))
	w.setJSON(bucketCluster, "downgrade", map[string]any{"target-version": w.img.Downgrade, "enabled": w.img.Downgrade != ""})
	for i := range w.img.Members {
		m := &w.img.Members[i]
		w.setJSON(bucketMembers, memberKey(m.ID), member{
			ID: uint64(m.ID), PeerURLs: m.PeerAddrs, Learner: m.Learner, Name: m.Name, ClientURLs: m.ClientAddrs,
		})
	}
	for _, id := range w.img.Removed {
		w.set(bucketRemoved, memberKey(id), []byte("removed"))
	}
	for _, a := range w.img.Alarms { // encoded as etcdserverpb.AlarmMember
		w.set(bucketAlarm, string(appendInt(appendInt(nil, 1, int64(a.Member)), 2, int64(a.Type))), nil)
	}
}

func memberKey(id kv.MemberID) string { return strconv.FormatUint(uint64(id), 16) }

func (w *writer) setJSON(bucket, key string, v any) {
	value, err := json.Marshal(v)
	if err != nil && w.err == nil {
		w.err = err
	}
	w.set(bucket, key, value)
}

func (w *writer) set(bucket, key string, value []byte) {
	w.buckets[bucket][key] = value
}
