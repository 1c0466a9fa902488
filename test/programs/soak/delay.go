//go:build linux

package main

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"sync"
	"time"

	"golang.org/x/sys/unix"
)

// delayedLink simulates network latency. It copies frames between two virtual network devices (TAP)
// with a delay. Linux's netem could do the same, but some kernels lack it.
type delayedLink struct {
	ends    [2]*os.File
	running sync.WaitGroup
}

// maxQueuedFrames is how many network frames the simulated slow link can hold in each direction.
// The kernel drops further frames.
const maxQueuedFrames = 4096

func newDelayedLink(a, b string, delay time.Duration) (_ *delayedLink, err error) {
	l := &delayedLink{}
	if l.ends[0], err = openTAP(a); err != nil {
		return nil, err
	}
	if l.ends[1], err = openTAP(b); err != nil {
		return nil, errors.Join(err, l.ends[0].Close())
	}
	l.forward(l.ends[0], l.ends[1], delay)
	l.forward(l.ends[1], l.ends[0], delay)
	return l, nil
}

func openTAP(name string) (*os.File, error) {
	request, err := unix.NewIfreq(name)
	if err != nil {
		return nil, err
	}
	request.SetUint16(unix.IFF_TAP | unix.IFF_NO_PI)
	fd, err := unix.Open("/dev/net/tun", unix.O_RDWR|unix.O_CLOEXEC|unix.O_NONBLOCK, 0)
	if err != nil {
		return nil, fmt.Errorf("open /dev/net/tun: %w", err)
	}
	if err := unix.IoctlIfreq(fd, unix.TUNSETIFF, request); err != nil {
		return nil, errors.Join(fmt.Errorf("create the device %s: %w", name, err), unix.Close(fd))
	}
	return os.NewFile(uintptr(fd), name), nil
}

// forward copies frames in the background until from is closed.
func (l *delayedLink) forward(from, to *os.File, delay time.Duration) {
	type frame struct {
		data []byte
		due  time.Time
	}
	queue := make(chan frame, maxQueuedFrames)
	l.running.Go(func() {
		defer close(queue)
		buf := make([]byte, 64<<10)
		for {
			n, err := from.Read(buf)
			if err != nil {
				return
			}
			queue <- frame{bytes.Clone(buf[:n]), time.Now().Add(delay)}
		}
	})
	l.running.Go(func() {
		for f := range queue {
			time.Sleep(time.Until(f.due))
			_, _ = to.Write(f.data) // a device that is down loses the frame
		}
	})
}

// close deletes the two TAP devices of the link. It does nothing if l is nil.
func (l *delayedLink) close() error {
	if l == nil {
		return nil
	}
	err := errors.Join(l.ends[0].Close(), l.ends[1].Close())
	l.running.Wait()
	return err
}
