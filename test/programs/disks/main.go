//go:build unix

// Command disks tests a member whose disk is full, on real file systems: ext3 (which has no
// fallocate), ext4, xfs, btrfs, btrfs with a quota, and tmpfs. It skips a file system that
// this machine does not support, and prints the reason.
//
// On each file system it rewrites 20 MiB of keys until the disk is full. It then deletes
// keys, fills the disk with another file, restarts the member, and removes that file. The
// member must accept writes again each time, use no more disk space than documented, and
// lose no acknowledged write.
//
//	go -C test/programs run ./disks
//	go -C test/programs run ./disks -file-systems tmpfs
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/signal"
	"path/filepath"
	"strings"
	"syscall"

	"github.com/concord-kv/concord/test/harness/cluster"
)

// diskSize is the size of each file system in bytes. xfs needs at least 300 MiB.
const diskSize = 512 << 20

func main() {
	var w cluster.Workspace
	w.AddFlags()
	kinds := flag.String("file-systems", "tmpfs,ext3,ext4,xfs,btrfs,btrfs-quota", "comma-separated file systems to test")
	flag.Parse()
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	err := w.Prepare(ctx)
	if err == nil {
		err = testFileSystems(ctx, &w, strings.Split(*kinds, ","))
	}
	if err = errors.Join(err, w.Remove()); err != nil {
		fmt.Fprintln(os.Stderr, "disks:", err)
		os.Exit(1)
	}
}

// errNoMount means that this machine cannot create or mount a file system.
var errNoMount = errors.New("cannot mount it")

// testFileSystems skips the file systems that this machine lacks, and fails if it lacks all.
func testFileSystems(ctx context.Context, w *cluster.Workspace, kinds []string) error {
	tested := 0
	for _, kind := range kinds {
		err := testFileSystem(ctx, w, kind)
		switch {
		case errors.Is(err, errNoMount):
			fmt.Printf("%s: SKIPPED: %v\n", kind, err)
		case err != nil:
			return err
		default:
			tested++
		}
	}
	if tested == 0 {
		return errors.New("no file system was tested; mounting needs root")
	}
	return nil
}

func testFileSystem(ctx context.Context, w *cluster.Workspace, kind string) (err error) {
	dir, remove, err := mount(kind, filepath.Join(w.Dir, kind))
	defer func() { err = errors.Join(err, remove()) }()
	if err != nil {
		return fmt.Errorf("%w: %w", errNoMount, err)
	}
	t := &test{kind: kind, dir: dir}
	t.member.Program, t.member.LogFile = w.Program, filepath.Join(w.Dir, kind+".log")
	t.member.Args = []string{"serve", "--data-dir", filepath.Join(dir, "data"), "--client-addr", "127.0.0.1:0", "--log-level", "info"}
	if err := t.run(ctx); err != nil {
		return fmt.Errorf("%s: %w; last lines of the log output:\n%s", kind, err, tail(t.member.Output()))
	}
	return nil
}

func tail(log string) string { return log[max(0, len(log)-3000):] }

// mount creates and mounts a file system. The caller must call remove, even after an error.
func mount(kind, path string) (dir string, remove func() error, err error) {
	if kind == "tmpfs" {
		remove = func() error { return nil }
		if err := os.MkdirAll(path, 0o700); err != nil {
			return "", remove, err
		}
		if _, err := cluster.Run("mount", "-t", "tmpfs", "-o", fmt.Sprint("size=", diskSize), "tmpfs", path); err != nil {
			return "", remove, err
		}
		return path, func() error { _, err := cluster.Run("umount", path); return err }, nil
	}
	base, quota := strings.CutSuffix(kind, "-quota")
	size := int64(diskSize)
	if quota {
		size *= 2
	}
	disk, err := cluster.NewDisk(base, path+".img", path, size)
	if err != nil {
		return "", func() error { return nil }, err
	}
	if !quota {
		return path, disk.Remove, nil
	}
	dir = filepath.Join(path, "limited")
	for _, args := range [][]string{
		{"quota", "enable", path}, {"subvolume", "create", dir}, {"qgroup", "limit", fmt.Sprint(diskSize), dir},
	} {
		if _, err := cluster.Run("btrfs", args...); err != nil {
			return "", disk.Remove, err
		}
	}
	return dir, disk.Remove, nil
}
