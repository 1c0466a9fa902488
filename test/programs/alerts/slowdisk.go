//go:build linux

package main

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"

	"github.com/concord-kv/concord/test/harness/cluster"
)

// slowDisk is a disk that can become slow or stop responding.
type slowDisk struct {
	*cluster.Disk
	group  string // directory of the control group
	number string // major and minor number of the device
	frozen bool
}

// diskSize is the size of the disk in bytes. A smaller disk would cause the alert
// ConcordDiskFilling.
const diskSize = 3 << 30

// blkioDir contains the control groups of the blkio controller (cgroups version 1).
const blkioDir = "/sys/fs/cgroup/blkio"

func newSlowDisk(dir string) (*slowDisk, error) {
	disk, err := cluster.NewDisk("ext4", filepath.Join(dir, "disk.img"), filepath.Join(dir, "disk"), diskSize)
	if err != nil {
		return nil, err
	}
	d := &slowDisk{Disk: disk, group: filepath.Join(blkioDir, fmt.Sprintf("concord-alerts-%d", os.Getpid()))}
	d.number, err = cluster.Run("lsblk", "--nodeps", "--noheadings", "--raw", "--output", "MAJ:MIN", d.Device)
	if err := errors.Join(err, os.Mkdir(d.group, 0o700)); err != nil {
		return nil, errors.Join(err, d.remove())
	}
	return d, nil
}

// limitWrites limits how many writes per second a member can send to the disk; 0 removes the
// limit. A synced write to a file causes two or three writes to the disk.
func (d *slowDisk) limitWrites(perSecond int, m *cluster.Member) error {
	if m != nil {
		if err := os.WriteFile(filepath.Join(d.group, "cgroup.procs"), []byte(strconv.Itoa(m.Cmd.Process.Pid)), 0); err != nil {
			return err
		}
	}
	return os.WriteFile(filepath.Join(d.group, "blkio.throttle.write_iops_device"), fmt.Appendf(nil, "%s %d", d.number, perSecond), 0)
}

// freeze blocks all writes until unfreeze.
func (d *slowDisk) freeze() error {
	_, err := cluster.Run("fsfreeze", "--freeze", d.Dir)
	d.frozen = err == nil
	return err
}

func (d *slowDisk) unfreeze() error {
	if !d.frozen {
		return nil
	}
	d.frozen = false
	_, err := cluster.Run("fsfreeze", "--unfreeze", d.Dir)
	return err
}

// remove deletes the disk and its cgroup. Call it only after all processes have stopped using the
// disk.
func (d *slowDisk) remove() error { return errors.Join(d.Remove(), os.Remove(d.group)) }
