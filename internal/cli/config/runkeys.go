package config

import (
	"context"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/concord-kv/concord/internal/cli/cmdutil"
	"github.com/concord-kv/concord/internal/configfile"
	"github.com/concord-kv/concord/internal/follow"
	"github.com/concord-kv/concord/internal/retry"
	"github.com/concord-kv/concord/kv"
)

// runKeys contains the newest keys of the prefix of 'concord run'.
type runKeys struct {
	prefix string
	// changed has a value if the keys have changed since the last call of entries.
	changed chan struct{}

	mu       sync.Mutex
	values   map[string][]byte // by the name of the key, without the prefix
	revision kv.Revision
}

// followKeys reads the keys with a prefix, and then follows them in the background until ctx ends or stop is called.
// It returns an error if the first read fails, and prints later errors to warnings.
func followKeys(ctx context.Context, s kv.Store, prefix string, warnings io.Writer) (_ *runKeys, stop func(), err error) {
	k := &runKeys{prefix: prefix, changed: make(chan struct{}, 1)}
	ctx, cancel := context.WithCancel(ctx)
	ended := make(chan error, 1)
	go func() { ended <- k.follow(ctx, s, warnings) }()
	select {
	case <-k.changed:
		return k, func() { cancel(); <-ended }, nil
	case err := <-ended:
		cancel()
		return nil, nil, err
	}
}

// readPause is the time after which 'concord run' reads the keys again after an error such as a missing permission.
const readPause = time.Second

// follow never gives up after the first view: the program keeps running, and an operator can correct the cause.
func (k *runKeys) follow(ctx context.Context, s kv.Store, warnings io.Writer) error {
	started, warned := false, false
	r := follow.Prefix(k.prefix, kv.Strong)
	r.FailFast = true
	r.Retrying = func(err error) {
		if !warned {
			fmt.Fprintf(warnings, "concord run: the new configuration cannot be read yet; the program continues: %v\n", err)
		}
		warned = true
	}
	for {
		first := true
		for view, err := range follow.Views(ctx, s, k.prefix, r) {
			switch {
			case err == nil:
				k.update(view, first)
				started, first, warned = true, false, false
			case !started:
				return err
			default:
				r.Retrying(err)
			}
		}
		if !retry.Sleep(ctx, readPause) {
			return ctx.Err()
		}
	}
}

// update copies the changes of a view. The first view of a follower replaces all keys.
func (k *runKeys) update(view *follow.View, first bool) {
	k.mu.Lock()
	defer k.mu.Unlock()
	if first {
		k.values = map[string][]byte{}
	}
	reserved := strings.HasPrefix(k.prefix, kv.ReservedPrefix)
	for _, name := range view.Changed {
		key, exists := view.Keys[name]
		if exists && name != "" && (reserved || !strings.HasPrefix(k.prefix+name, kv.ReservedPrefix)) {
			k.values[name] = key.Value
		} else {
			delete(k.values, name)
		}
	}
	k.revision = view.Revision
	k.setChanged()
}

func (k *runKeys) setChanged() {
	select {
	case k.changed <- struct{}{}:
	default:
	}
}

// entries returns the keys in ascending order, all from one revision.
func (k *runKeys) entries() (entries []configfile.Entry, revision kv.Revision, err error) {
	k.mu.Lock()
	defer k.mu.Unlock()
	select {
	case <-k.changed:
	default:
	}
	if len(k.values) == 0 {
		return nil, 0, &kv.Error{Code: kv.NotFound, Message: "no keys start with " + cmdutil.Printable([]byte(k.prefix)), Err: kv.ErrKeyNotFound}
	}
	for _, name := range slices.Sorted(maps.Keys(k.values)) {
		entries = append(entries, configfile.Entry{Key: name, Value: k.values[name]})
	}
	return entries, k.revision, nil
}
