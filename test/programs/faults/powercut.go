//go:build unix

package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"

	"github.com/concord-kv/concord/test/harness/cluster"
)

// diskSize is the size of a member's disk in bytes.
const diskSize = 1 << 30

// The ioctl that shuts down an ext4 file system, and its flag to discard the journal in
// memory. As after a power cut, data that was not synced is lost. Source: linux,
// fs/ext4/ext4.h.
const (
	ext4IOCShutdown          = 0x8004587d
	ext4GoingFlagsNoLogFlush = 2
)

// cutPower discards all data that was not synced. Until restorePower, all operations on the
// file system fail.
func cutPower(d *cluster.Disk) error {
	f, err := os.Open(d.Dir)
	if err != nil {
		return err
	}
	defer f.Close()
	flags := uint32(ext4GoingFlagsNoLogFlush)
	_, _, errno := unix.Syscall(unix.SYS_IOCTL, f.Fd(), ext4IOCShutdown, uintptr(unsafe.Pointer(&flags)))
	if errno != 0 {
		return fmt.Errorf("cannot shut down the file system %s: %w", d.Dir, errno)
	}
	return nil
}

// restorePower mounts the file system again after a simulated power cut, which replays its journal.
func restorePower(d *cluster.Disk) error {
	var other error
	err := cluster.Retry(context.Background(), time.Minute, func(context.Context) error {
		other = errors.Join(d.Mount(), checkWritable(d.Dir))
		// Retry on EIO, which means that another mount namespace still uses the old mount. Each "ip
		// netns exec" briefly creates a mount namespace.
		if errors.Is(other, unix.EIO) {
			return other
		}
		return nil
	})
	if err != nil {
		return fmt.Errorf("another mount namespace still uses the file system %s after it was shut down: %w", d.Dir, err)
	}
	return other
}

// checkWritable creates and deletes a file in a directory.
func checkWritable(dir string) error {
	f, err := os.CreateTemp(dir, "probe")
	if err != nil {
		return err
	}
	return errors.Join(f.Close(), os.Remove(f.Name()))
}
