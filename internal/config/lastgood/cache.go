// Package lastgood saves an application's last valid configuration in a file. With this file, the
// application can start even if the cluster is unavailable or holds invalid values.
package lastgood

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"os"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/concord-kv/concord/internal/keys/keymirror"
	"github.com/concord-kv/concord/internal/keys/retry"
	"github.com/concord-kv/concord/kv"
)

// DefaultWait is how long a starting program waits for the cluster if the user has set no limit. It
// is longer than a leader election takes.
const DefaultWait = 5 * time.Second

// savePause is the time until a failed save is repeated.
const savePause = 2 * time.Second

// maxReloads limits how often [Cache.Fallback] switches to newer values that another process has
// saved in the meantime.
const maxReloads = 3

// Options are the options of [Open].
type Options struct {
	// Path must be in an existing directory.
	Path string
	// Subject is a text that describes the cached keys, for example by their prefixes. The cache
	// does not use a file that was saved with a different Subject.
	Subject string
	// Cluster is the cluster ID, if the caller already knows it. If it is 0, the cache identifies
	// the cluster by its endpoints.
	Cluster kv.ClusterID
	// Wait is the timeout for the first read from the cluster; see [Cache.Limit]. 0 disables this
	// timeout. Use 0 if the store has its own timeouts.
	Wait time.Duration
	// Report receives messages for the operator, but not the same message twice in a row.
	Report func(message string)
}

// Cache stores the last configuration that the application has accepted, in one local file. Its
// methods are safe for concurrent use. A nil Cache saves nothing and has no values.
type Cache struct {
	options Options
	store   kv.KV

	mu        sync.Mutex
	denied    time.Time // of the last denial
	inUse     bool      // from a successful Fallback until the next Save
	reported  string
	savedWith string           // the credential of the last Save; the client replaces it only after a rejection
	unsaved   *content         // the content of the last Save, until it has been written successfully
	followed  []keymirror.Read // the reads of the last snapshot that Review has received
	recheck   *time.Timer
	closed    bool
}

// Open returns the cache for the file that o names, without writing anything. It returns an error
// if the path cannot be used, for example because a file that is not a cache exists there.
func Open(s kv.KV, o Options) (*Cache, error) {
	if _, _, err := locate(o.Path); err != nil {
		return nil, fmt.Errorf("use %s as the cache: %w", o.Path, err)
	}
	return &Cache{options: o, store: s}, nil
}

// Limit returns the context for the application's first read from the cluster. If the cache file
// has usable values, the context times out after Options.Wait, if set. The application can then
// start with the cached values.
func (c *Cache) Limit(ctx context.Context) (context.Context, context.CancelFunc) {
	if c != nil && c.options.Wait > 0 {
		if saved, err := readFile(c.options.Path); err == nil && c.mismatch(saved, 0) == nil {
			return context.WithTimeout(ctx, c.options.Wait)
		}
	}
	return ctx, func() {}
}

// Save writes a configuration that the application has accepted to the cache file. It does not
// overwrite newer values from another process. If the write fails, Save reports the error and
// retries in the background, until the next Save or [Cache.Close].
func (c *Cache) Save(s *keymirror.Snapshot) {
	if c == nil {
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	next := &content{Record: s.Record(), Subject: c.options.Subject, Endpoints: c.endpoints(), Credential: c.credential()}
	c.savedWith = next.Credential
	if next.Time.Before(c.denied) { // access was denied while the values were checked
		return
	}
	next.Cluster = cmp.Or(next.Cluster, c.options.Cluster)
	old, err := readFile(c.options.Path)
	if err == nil {
		if err := c.mismatch(old, next.Cluster); err != nil {
			c.report("the cache %s is replaced: %v", err)
		} else if old.follows(next.Revision, s.Confirmed()) {
			c.unsaved, c.inUse = nil, false
			return
		}
	}
	c.unsaved = next
	if err := c.writeUnsaved(); err == nil {
		c.reported = ""
	} else if old != nil && !sameReads(old.Reads, next.Reads) && os.Truncate(c.options.Path, 0) == nil {
		c.report("the cache %s cannot be updated, so its outdated values were erased: %v", err)
	} else {
		c.report("the cache %s cannot be updated: %v", err)
	}
	if c.inUse {
		c.inUse = false
		c.report("switched from the cache %s to the values of the cluster at revision %d", next.Revision)
	}
}

// follows reports whether c is newer than keys that were current at the given revision and time.
// The revisions alone are not enough, because a restore of the cluster lowers them.
func (c *content) follows(revision kv.Revision, at time.Time) bool {
	return c.Revision > revision && c.Time.After(at)
}

// writeUnsaved writes the keys that are not saved yet to the file. If this fails, it schedules
// another attempt. The caller holds mu.
func (c *Cache) writeUnsaved() error {
	next := c.unsaved
	if err := writeFile(c.options.Path, next); err != nil {
		time.AfterFunc(savePause, func() { c.repeatSave(next) })
		return err
	}
	c.unsaved = nil
	return nil
}

func (c *Cache) repeatSave(next *content) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.unsaved != next {
		return
	}
	if other, err := readFile(c.options.Path); err == nil && other.Time.After(next.Time) { // saved by another process
		c.unsaved = nil
	} else if c.writeUnsaved() == nil {
		c.report("the cache %s is up to date again")
	}
}

// Close ends the work in the background.
func (c *Cache) Close() {
	if c == nil {
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.unsaved, c.closed = nil, true
	if c.recheck != nil {
		c.recheck.Stop()
	}
}

func sameReads(a, b []keymirror.Read) bool {
	set := func(reads []keymirror.Read) map[string]bool {
		texts := map[string]bool{}
		for _, read := range reads {
			text, _ := json.Marshal(read) // cannot fail for this type
			texts[string(text)] = true
		}
		return texts
	}
	return maps.Equal(set(a), set(b))
}

// Fallback passes the cached configuration to the callback, which must validate it. Call Fallback
// when the application has failed to start with the error cause.
//
// If the cache cannot be used, Fallback returns cause, or the cluster's error if the cluster denies
// access to the keys.
func (c *Cache) Fallback(ctx context.Context, cause error, use func(*keymirror.Snapshot) error) error {
	if c == nil || cause == nil || isDenial(cause) || ctx.Err() != nil {
		return cause
	}
	saved, err := c.load(ctx, cause)
	// If the cluster now denies access to the keys, report that instead of the original error.
	if isDenial(err) {
		return err
	} else if err == nil {
		err = use(saved.Replay())
	}
	for i := 0; err == nil && i < maxReloads; i++ { // another process can save and deliver later values during the check
		later, unreadable := readFile(c.options.Path)
		if unreadable != nil || c.mismatch(later, saved.Cluster) != nil || !later.follows(saved.Revision, saved.Time) {
			break
		}
		saved, err = later, use(later.Replay())
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if err != nil {
		c.report("the cache %s is not used: %v", err)
		return cause
	}
	c.inUse = true
	age := max(0, time.Since(saved.Time)).Round(time.Second)
	c.report("using the cache %s (revision %d, saved %v ago): %v", saved.Revision, age, cause)
	return nil
}

// load returns the content of the cache file. It fails if the file is for other keys or another
// cluster, or if the application has lost its read permission.
func (c *Cache) load(ctx context.Context, cause error) (*content, error) {
	available := !retry.Temporary(cause)
	c.mu.Lock()
	saved, err := readFile(c.options.Path)
	if err == nil && !c.denied.IsZero() { // the file could not be erased
		err = kv.ErrPermissionDenied
	}
	c.mu.Unlock()
	if err != nil {
		return nil, err
	}
	var cluster kv.ClusterID
	if available && saved.Subject == c.options.Subject {
		// Check that the application may still read all cached keys, by reading them from the
		// cluster. Its failed attempt to start may have read only some of them.
		if cluster, err = c.repeat(ctx, saved); err != nil && !retry.Temporary(c.Review(nil, err)) {
			return nil, err
		}
		if cluster != saved.Cluster { // treat a response from another cluster like no response
			cluster = 0
		}
	}
	return saved, c.mismatch(saved, cluster)
}

// mismatch returns an error if the saved content of the cache file is for other keys or for another
// cluster. The parameter cluster is the ID of the current cluster, or 0 if no member has responded.
func (c *Cache) mismatch(saved *content, cluster kv.ClusterID) error {
	cluster, endpoints := cmp.Or(cluster, c.options.Cluster), c.endpoints()
	shared := slices.ContainsFunc(endpoints, func(e string) bool { return slices.Contains(saved.Endpoints, e) })
	switch {
	case saved.Subject != c.options.Subject:
		return fmt.Errorf("it was saved for %s", saved.Subject)
	case cluster != 0 && cluster != saved.Cluster:
		return fmt.Errorf("it belongs to the cluster %v, not %v", saved.Cluster, cluster)
	case cluster == 0 && !shared && len(endpoints)+len(saved.Endpoints) > 0:
		return fmt.Errorf("it belongs to the cluster %v with other endpoints (%s)", saved.Cluster, strings.Join(saved.Endpoints, ","))
	}
	return nil
}

func (c *Cache) endpoints() []string {
	if client, ok := c.store.(interface{ Endpoints() []string }); ok {
		return client.Endpoints()
	}
	return nil
}

// report sends a formatted message to the operator, unless it equals the previous message. The path
// of the cache file is inserted as the first format argument. The caller holds mu.
func (c *Cache) report(format string, args ...any) {
	if message := fmt.Sprintf(format, append([]any{c.options.Path}, args...)...); message != c.reported {
		c.reported = message
		c.options.Report(message)
	}
}
