package cluster

import (
	"errors"
	"fmt"
	"os"
)

// Disk is a file system in a file, on a loop device.
type Disk struct {
	Dir    string // where the file system is mounted
	Device string // path of the loop device

	kind    string // such as ext4
	image   string
	mounted bool
}

// NewDisk creates a file system in a new sparse file, whose path is image, and mounts it at dir.
// kind is ext4, xfs or btrfs.
func NewDisk(kind, image, dir string, size int64) (_ *Disk, err error) {
	d := &Disk{kind: kind, image: image, Dir: dir}
	defer func() {
		if err != nil {
			err = errors.Join(err, d.Remove())
		}
	}()
	f, err := os.Create(image)
	if err != nil {
		return nil, err
	}
	if err := errors.Join(f.Truncate(size), f.Close(), os.MkdirAll(dir, 0o700)); err != nil {
		return nil, err
	}
	if _, err := Run("mkfs."+kind, "-q", image); err != nil {
		return nil, err
	}
	if d.Device, err = Run("losetup", "--find", "--show", image); err != nil {
		return nil, fmt.Errorf("cannot create a loop device, which needs root: %w", err)
	}
	return d, d.Mount()
}

// Mount mounts the file system, or mounts it again.
func (d *Disk) Mount() error {
	if err := d.unmount(); err != nil {
		return err
	}
	_, err := Run("mount", "-t", d.kind, d.Device, d.Dir)
	d.mounted = err == nil
	return err
}

func (d *Disk) unmount() error {
	if !d.mounted {
		return nil
	}
	_, err := Run("umount", d.Dir)
	d.mounted = err != nil
	return err
}

// Remove unmounts the file system, and deletes the loop device and the image.
func (d *Disk) Remove() error {
	errs := []error{d.unmount()}
	if d.Device != "" {
		_, err := Run("losetup", "--detach", d.Device)
		errs = append(errs, err)
	}
	return errors.Join(append(errs, os.Remove(d.image))...)
}
