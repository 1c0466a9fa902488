//go:build unix

package main

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"syscall"
	"time"

	"github.com/concord-kv/concord/client"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/test/harness/cluster"
)

const (
	keys      = 20
	valueSize = 1 << 20
	// A write must succeed within this time after the test has freed space on the full disk.
	recovery = 30 * time.Second
)

// test is the test of one file system.
type test struct {
	kind, dir string
	member    cluster.Member
	client    *client.Client
	stored    map[string]int // number of the last acknowledged write of each key
	writes    int
}

func (t *test) run(ctx context.Context) error {
	t.stored = map[string]int{}
	defer func() { t.member.Process.Kill() }()
	filler := filepath.Join(t.dir, "filler")
	for _, step := range []struct {
		name string
		run  func(context.Context) error
	}{
		{"start", t.start},
		{"rewrite keys until the disk is full", t.writeUntilFull},
		{"delete keys and write again", t.deleteKeys},
		{"fill the disk with another file", func(ctx context.Context) error { return errors.Join(fill(filler), t.writeUntilFull(ctx)) }},
		{"restart on the full disk", t.restart},
		{"restart again", t.restart},
		{"remove the other file and write", func(ctx context.Context) error { return errors.Join(os.Remove(filler), t.waitForWrite(ctx)) }},
		{"restart", t.restart},
		{"read the history", t.checkHistory},
	} {
		began := time.Now()
		if err := errors.Join(step.run(ctx), t.checkData(ctx)); err != nil {
			return fmt.Errorf("%s: %w", step.name, err)
		}
		used, err := diskUse(filepath.Join(t.dir, "data"))
		if err != nil {
			return err
		}
		fmt.Printf("%s: %s: ok after %v, %d writes, data directory %d MiB\n", t.kind, step.name, time.Since(began).Round(100*time.Millisecond), t.writes, used>>20)
	}
	return nil
}

func (t *test) start(context.Context) error {
	if err := t.member.Start(); err != nil {
		return err
	}
	addr, err := t.member.WaitFor(regexp.MustCompile(` serves clients at ([^\s,]+)`))
	if err != nil {
		return err
	}
	if t.client != nil {
		_ = t.client.Close() // its member has ended
	}
	t.client, err = client.New(client.Config{Endpoints: []string{addr}, Timeout: recovery})
	return err
}

func (t *test) restart(ctx context.Context) error {
	t.member.Kill()
	return t.start(ctx)
}

// put overwrites the next key. The value starts with the sequence number of the write.
func (t *test) put(ctx context.Context) error {
	t.writes++
	key := fmt.Sprint("key", t.writes%keys)
	value := make([]byte, valueSize)
	_, _ = rand.Read(value) // never fails; the journal cannot compress the value
	copy(value, fmt.Sprintf("%010d", t.writes))
	_, err := kv.Put(ctx, t.client, key, value)
	if err == nil {
		t.stored[key] = t.writes
	}
	return err
}

// writeUntilFull writes until the disk is full, but at most 1000 times. It is not an error if the
// disk never fills up.
func (t *test) writeUntilFull(ctx context.Context) error {
	for range 1000 {
		err := t.put(ctx)
		if errors.Is(err, kv.ErrNoSpace) {
			return nil
		}
		if err != nil {
			return err
		}
		if t.writes%100 == 0 {
			if err := errors.Join(t.compact(ctx), t.checkDiskUse()); err != nil {
				return err
			}
		}
	}
	return nil
}

func (t *test) compact(ctx context.Context) error {
	r, err := t.client.Range(ctx, kv.Range{Key: []byte("key1"), CountOnly: true})
	if err != nil {
		return err
	}
	_, err = t.client.Compact(ctx, r.Revision)
	return err
}

// checkDiskUse returns an error if the data directory is larger than docs/reference/limits.md
// permits.
func (t *test) checkDiskUse() error {
	// The documented limit is three times the data plus 256 MiB, and a tenth of the disk for the
	// change history. The data includes up to 100 old values, because the test compacts after every
	// 100 writes.
	const limit = 3*(keys+100)*valueSize + 256<<20 + diskSize/10
	used, err := diskUse(filepath.Join(t.dir, "data"))
	if err == nil && used > limit {
		return fmt.Errorf("the data directory uses %d MiB, more than %d MiB", used>>20, limit>>20)
	}
	return err
}

func (t *test) deleteKeys(ctx context.Context) error {
	for key := range t.stored {
		if _, err := kv.Delete(ctx, t.client, key); err != nil {
			return fmt.Errorf("cannot delete %s while the disk is full: %w", key, err)
		}
		delete(t.stored, key)
	}
	return errors.Join(t.compact(ctx), t.waitForWrite(ctx))
}

// waitForWrite waits until the member accepts puts.
func (t *test) waitForWrite(ctx context.Context) error {
	return cluster.Retry(ctx, recovery, t.put)
}

// checkData returns an error unless all acknowledged writes exist.
func (t *test) checkData(ctx context.Context) error {
	for key, write := range t.stored {
		var e kv.KeyValue
		err := cluster.Retry(ctx, recovery, func(ctx context.Context) (err error) {
			e, err = kv.Get(ctx, t.client, key, kv.Strong)
			return err
		})
		if err != nil {
			return fmt.Errorf("get %s: %w", key, err)
		}
		if got, want := string(e.Value[:10]), fmt.Sprintf("%010d", write); got < want {
			return fmt.Errorf("key %s has the value of write number %s, but the later write number %s was acknowledged", key, got, want)
		}
	}
	return nil
}

// checkHistory checks that the member has resumed recording its history of changes. Each revision
// must be either recorded or reported as missing.
func (t *test) checkHistory(ctx context.Context) error {
	// The member records its change history only while the disk has room for the next snapshot.
	// Compact the store, so that this snapshot needs less room.
	if err := t.compact(ctx); err != nil {
		return err
	}
	return cluster.Retry(ctx, recovery, func(ctx context.Context) error {
		put, err := kv.Put(ctx, t.client, "small", "value")
		if err != nil {
			return err
		}
		page, err := t.client.Records(ctx, kv.HistoryQuery{NoChanges: true, Limit: kv.MaxHistoryLimit})
		if err != nil || len(page.Records) == 0 || page.Records[0].Revision != put.Revision {
			return fmt.Errorf("the history lacks the last put (error: %v)", err)
		}
		for rev := kv.Revision(2); rev < put.Revision; rev++ {
			if !slices.ContainsFunc(page.Records, func(r kv.HistoryRecord) bool { return r.Revision == rev }) &&
				!slices.ContainsFunc(page.Gaps, func(g kv.HistoryGap) bool { return g.From <= rev && rev <= g.To }) {
				return fmt.Errorf("revision %d is neither recorded nor in the gaps %v", rev, page.Gaps)
			}
		}
		return nil
	})
}

// fill writes a file until there is no space.
func fill(path string) error {
	f, err := os.Create(path)
	if err != nil {
		return err
	}
	for _, size := range []int{1 << 20, 4 << 10} {
		for block := make([]byte, size); err == nil; {
			_, err = f.Write(block)
		}
		if !errors.Is(err, syscall.ENOSPC) && !errors.Is(err, syscall.EDQUOT) {
			return errors.Join(err, f.Close())
		}
		err = nil
	}
	_ = f.Sync() // can also report the full disk
	return f.Close()
}

// diskUse returns the number of bytes that are allocated for the files in dir.
func diskUse(dir string) (used int64, err error) {
	err = filepath.WalkDir(dir, func(path string, d fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		info, err := d.Info()
		if errors.Is(err, fs.ErrNotExist) { // removed in the meantime
			return nil
		}
		if err != nil {
			return err
		}
		if s, ok := info.Sys().(*syscall.Stat_t); ok {
			used += s.Blocks * 512
		}
		return nil
	})
	if errors.Is(err, fs.ErrNotExist) {
		err = nil
	}
	return used, err
}
