//go:build unix

package main

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"os"
	"slices"

	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/test/harness/cluster"
)

// The cache of an actor has its own directory, so that a row can give it a full disk.
const (
	cacheDir  = "state"
	cacheFile = cacheDir + "/cache"
)

// restartRow returns a row whose steps begin when an actor has saved the value 1, and has ended.
// The commands have their own tests of these rules.
func restartRow(title string, steps ...step) row {
	first := []step{publish(1), start, prints("value-1"), isSaved, killActor}
	return row{title: title, action: "cached", without: []string{"shell"}, steps: slices.Concat(first, steps)}
}

// cacheRows returns the rules for the start of a program that has a cache.
func cacheRows() []row {
	const notUsed = "cache .* is not used"
	startsFrom := func(line string) step { return inOrder(killActor, cut, start, prints(line)) }
	isIgnored := inOrder(cut, start, logs(notUsed), printed("cached-1", 0))
	isReplaced := inOrder(killActor, heal, publish(2), start, prints("value-2"), isSaved, startsFrom("cached-2"))
	reportsRejection := restartRow("a start from a cache reports the invalid values", publishInvalid, start, eventually(isRejected))
	reportsRejection.without = []string{"go", "shell"} // a binding then reports only the revision of its cache
	return []row{
		restartRow("a cache is used in an outage, until the cluster returns",
			cut, start, prints("cached-1"), publish(2), outlastLease, heal, prints("value-2"), eventually(isReported),
			loggedOnce("using the cache"), isSaved, startsFrom("cached-2")),
		restartRow("a cache is left when the cluster returns with the same values",
			cut, start, prints("cached-1"), heal, prints("value-1")),
		restartRow("a cache yields to valid values", publish(2), start, prints("value-2"), printed("cached-1", 0)),
		restartRow("a cache is used instead of invalid values",
			publishInvalid, start, prints("cached-1"), publish(2), prints("value-2")),
		reportsRejection,
		restartRow("a cache receives no rejected values",
			start, prints("value-1"), publishInvalid, eventually(isRejected), startsFrom("cached-1")),
		restartRow("a cache is used instead of a deleted prefix",
			deletePrefix, start, prints("cached-1"), printed("value-0", 0), startsFrom("cached-1")),
		restartRow("a cache with damage is replaced", damageCache, isIgnored, isReplaced),
		restartRow("a cache that all users can write is replaced", shareCache, isIgnored, isReplaced),
		restartRow("a cache is not used for other keys", followOtherKeys, isIgnored),
		restartRow("a cache is not used for other endpoints", moveProxy, isIgnored),
		restartRow("a cache is used instead of another cluster that is empty",
			replaceCluster, start, prints("cached-1"), printed("value-0", 0)),
		restartRow("a cache is used instead of another cluster that denies access",
			replaceCluster, enableAuth, start, prints("cached-1"), cacheIsErased(false)),
		restartRow("a cache yields to another cluster with valid values", replaceCluster, isReplaced),
		{title: "a cache on a full disk stops nothing", action: "cached", without: []string{"shell"}, steps: []step{
			fillCacheDisk, publish(1), start, prints("value-1"), logs("no space left|No space left"),
			publish(2), prints("value-2"), emptyCacheDisk, isSaved,
		}},
	}
}

// deniedCacheRows returns the rules for a start without access.
func deniedCacheRows(f lasting) []row {
	isDenied := inOrder(start, prints("failed"), printed("cached-1", 0))
	return f.apply(
		restartRow("a cache is erased at the start", f.begin, isDenied, cacheIsErased(true)),
		restartRow("a cache outlasts the denial of other credentials", f.begin, useUnknownToken, isDenied, cacheIsErased(false)),
	)
}

// cacheHeader has the fields that the tests need of both formats: that of Go, and that of the other
// libraries.
type cacheHeader struct {
	Revision kv.Revision
	Erased   bool
}

func (t *trial) readCache() (header cacheHeader, _ error) {
	data, err := os.ReadFile(t.path(cacheFile))
	if err != nil || len(data) == 0 {
		return cacheHeader{Erased: true}, err
	}
	lastLine := data[bytes.LastIndexByte(data, '\n')+1:]
	err = json.Unmarshal(lastLine, &header)
	return header, err
}

func cacheIsErased(want bool) step {
	return func(_ context.Context, t *trial) error {
		header, err := t.readCache()
		return cmp.Or(err, expect("the cache is erased", header.Erased, want))
	}
}

// isSaved waits until the cache has the newest value.
func isSaved(ctx context.Context, t *trial) error {
	return eventually(func(ctx context.Context, t *trial) error {
		header, err := t.readCache()
		return cmp.Or(err, t.withKey(ctx, func(k kv.KeyValue) error {
			return expect("the cache has the newest value", header.Revision >= k.ModRevision, true)
		}))
	})(ctx, t)
}

// isRejected checks that a report has rejected a change, and still uses an earlier revision.
func isRejected(ctx context.Context, t *trial) error {
	readers, err := t.Client.Readers(ctx, t.name+"/")
	hasRejected := slices.ContainsFunc(readers, func(r kv.ConfigReader) bool { return r.Revision > 0 && r.Rejected > r.Revision })
	return cmp.Or(err, expect("a report has rejected the change", hasRejected, true))
}

func publishInvalid(ctx context.Context, t *trial) error {
	return errorOf(t.Client.Put(ctx, t.name+"/value", "no number"))
}

func deletePrefix(ctx context.Context, t *trial) error {
	all := kv.Op{Kind: kv.OpDelete, Key: []byte(t.name + "/"), End: []byte(t.name + "0")}
	return errorOf(t.Client.Txn(ctx, kv.Txn{Success: []kv.Op{all}}))
}

func damageCache(_ context.Context, t *trial) error {
	data, err := os.ReadFile(t.path(cacheFile))
	if err != nil {
		return err
	}
	return os.WriteFile(t.path(cacheFile), data[:len(data)-10], 0o600)
}

func shareCache(_ context.Context, t *trial) error { return os.Chmod(t.path(cacheFile), 0o666) }

func fillCacheDisk(_ context.Context, t *trial) error {
	if err := command("mount", "-t", "tmpfs", "-o", "size=1m", "tmpfs", t.path(cacheDir)); err != nil {
		return err
	}
	t.cleanups = append(t.cleanups, func() { _ = command("umount", t.path(cacheDir)) }) // it also ends with the namespace
	return fill(t.path(cacheDir + "/filler"))
}

func emptyCacheDisk(_ context.Context, t *trial) error {
	return os.Remove(t.path(cacheDir + "/filler"))
}

func followOtherKeys(_ context.Context, t *trial) error {
	t.nameSuffix = "-other"
	return nil
}

// moveProxy gives the proxy another address. The old one stays in use, so the new one differs.
func moveProxy(_ context.Context, t *trial) error {
	t.cleanups = append(t.cleanups, t.proxy.server.Close)
	t.proxy.start(t.Endpoints()[0])
	return nil
}

// replaceCluster puts an empty cluster behind the proxy, and directs all further steps to it.
func replaceCluster(ctx context.Context, t *trial) error {
	other, err := cluster.New(cluster.Config{Program: t.run.Program, Dir: t.path(""), Size: 1, Flags: memberFlags})
	if err != nil {
		return err
	}
	t.cleanups = append(t.cleanups, other.Close)
	t.Cluster = other
	t.proxy.member.Store(&other.Endpoints()[0])
	return other.Start(ctx)
}

func useUnknownToken(_ context.Context, t *trial) error {
	return os.WriteFile(t.path("token"), []byte(kv.NewSecretToken()), 0o600)
}
