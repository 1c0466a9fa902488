package lastgood

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"github.com/concord-kv/concord/internal/keys/keymirror"
	"github.com/concord-kv/concord/internal/keys/retry"
	"github.com/concord-kv/concord/kv"
)

// remote is implemented by the client.
type remote interface {
	RespondingCluster(context.Context) kv.ClusterID
	CredentialID() string
}

// unsavedDenial is a "permission denied" error for a key that is not saved in the cache. It is
// handled like an invalid configuration, and does not erase the cache.
type unsavedDenial struct{ error }

func (e unsavedDenial) Unwrap() error { return e.error }

func isDenial(err error) bool {
	denied := err != nil && (kv.CodeOf(err) == kv.PermissionDenied || kv.CodeOf(err) == kv.Unauthenticated)
	return denied && !errors.As(err, new(unsavedDenial))
}

// permitsSaved asks the cluster whether this client may still read all keys in the cache file. It
// returns false if the keys were cached from a different cluster.
func (c *Cache) permitsSaved() bool {
	saved, err := readFile(c.options.Path)
	if err != nil {
		return false
	}
	cluster, err := c.repeat(context.Background(), saved)
	return err == nil && cluster == saved.Cluster
}

func (c *Cache) repeat(ctx context.Context, saved *content) (kv.ClusterID, error) {
	ctx, cancel := context.WithTimeout(ctx, cmp.Or(c.options.Wait, DefaultWait))
	defer cancel()
	return saved.Repeat(ctx, c.store)
}

func (c *Cache) credential() string {
	if r, ok := c.store.(remote); ok {
		return r.CredentialID()
	}
	return ""
}

// Review erases the cache if the cluster has revoked this client's access to the cached keys. Call
// it with the data (or nil) and the error of each read and watch. It returns the error that the
// caller should act on.
func (c *Cache) Review(s *keymirror.Snapshot, result error) error {
	if c != nil && s != nil {
		c.mu.Lock()
		c.followed = s.Record().Reads
		c.mu.Unlock()
		c.scheduleRecheck()
	}
	empty := s != nil && s.Revision() != 0 && !hasKeys(s.Record())
	if c == nil || !isDenial(result) && !empty {
		return result
	} else if kv.CodeOf(result) == kv.PermissionDenied && c.permitsSaved() {
		return unsavedDenial{result}
	}
	cluster := c.options.Cluster
	r, isRemote := c.store.(remote)
	if empty {
		cluster = cmp.Or(s.ClusterID(), cluster)
	} else if isRemote {
		cluster = cmp.Or(r.RespondingCluster(context.Background()), cluster)
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	saved, err := readFile(c.options.Path)
	other := err == nil && cluster != 0 && saved.Cluster != 0 && cluster != saved.Cluster
	// Report an outage if the response came from a different cluster than the cached keys did. Such
	// a response is no reason to erase the cache.
	if other && c.mismatch(saved, 0) == nil && (!empty || lacksSaved(s.Record(), saved.Record)) {
		return kv.Errorf(kv.Unavailable, "%w: its cluster ID is %v, not %v", retry.ErrOtherCluster, cluster, saved.Cluster)
	} else if !isDenial(result) {
		return result
	}
	c.denied, c.unsaved = time.Now(), nil
	// Decide whether this "access denied" error must erase the cache.
	switch {
	case errors.Is(err, errEmpty), errors.Is(err, errErased), errors.Is(err, errOtherFile):
	case other, isRemote && cluster == 0:
		// Keep the cache: this "access denied" comes from a different or unidentified cluster. The
		// next read tries again to identify the cluster.
	case err == nil && saved.Credential != "" && saved.Credential != c.savedWith && saved.Credential != c.credential():
		// Keep the cache: it was saved with a different credential than the one that was denied.
	default:
		c.erase()
	}
	return result
}

const recheckPause = 5 * time.Second

func (c *Cache) scheduleRecheck() {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.recheck == nil && !c.closed {
		c.recheck = time.AfterFunc(recheckPause, c.recheckSaved)
	}
}

// recheckSaved checks that the application may still read the keys in the cache file.
func (c *Cache) recheckSaved() {
	c.mu.Lock()
	followed := c.followed
	c.recheck = nil
	saved, err := readFile(c.options.Path)
	c.mu.Unlock()
	if err != nil || saved.Subject != c.options.Subject {
		return
	}
	// Skip the keys that are being watched. Their watch already reports a revoked permission.
	saved.Reads = slices.DeleteFunc(saved.Reads, func(old keymirror.Read) bool {
		return slices.ContainsFunc(followed, func(r keymirror.Read) bool { return r.Prefix == old.Prefix && bytes.Equal(r.Key, old.Key) })
	})
	if len(saved.Reads) > 0 {
		_, err = c.repeat(context.Background(), saved)
		_ = c.Review(nil, err) // the program continues
		c.scheduleRecheck()
	}
}

func hasKeys(r keymirror.Record) bool {
	return slices.ContainsFunc(r.Reads, func(read keymirror.Read) bool { return len(read.Keys) > 0 })
}

// lacksSaved reports whether keys saved in the cache have disappeared from the cluster. It compares
// fresh range reads that found nothing (empty) with the cached range reads (saved).
func lacksSaved(empty, saved keymirror.Record) bool {
	return slices.ContainsFunc(saved.Reads, func(old keymirror.Read) bool {
		return len(old.Keys) > 0 && slices.ContainsFunc(empty.Reads, func(read keymirror.Read) bool { return bytes.Equal(read.Key, old.Key) })
	})
}

func (c *Cache) erase() {
	if err := writeFile(c.options.Path, &content{Erased: true}); err != nil {
		c.report("delete the cache %s: the cluster has denied access, but the file cannot be erased: %v", err)
	} else {
		c.report("the cache %s was erased, because the cluster has denied access")
	}
}
