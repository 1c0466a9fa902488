package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"path/filepath"
	"time"

	"golang.org/x/sys/unix"
)

// measureEmpty compares the lease renewals of each store with those of a server that does nothing.
func (s *settings) measureEmpty(ctx context.Context, clusters []*cluster) (line string, err error) {
	if s.programs["empty"], err = s.build(ctx, "empty", "./minimal/empty"); err != nil {
		return "", err
	}
	ratios := make([][]float64, len(clusters))
	err = s.withCluster(ctx, "empty", func(ctx context.Context, empty *cluster) error {
		results, err := s.alternate(ctx, append([]*cluster{empty}, clusters...), "keepalive", load{100, 10})
		for i := 0; i < len(clusters) && err == nil; i++ {
			for round, r := range results[i+1] {
				ratios[i] = append(ratios[i], r.rate/results[0][round].rate)
			}
		}
		return err
	})
	if err != nil {
		return "", err
	}
	return compareLine("throughput of renewals, 100 clients, divided by the upper bound: a server that does nothing", ratios), nil
}

// boundRecord is the size in bytes of each disk write and message in bareWrites: one sector.
const boundRecord = 512

// measureBound compares the put latency of one client on three members with a lower bound. The
// bound is the median latency of a serializable read plus the median latency of bareWrites.
func (s *settings) measureBound(ctx context.Context, clusters []*cluster) (line string, err error) {
	ratios := make([][]float64, len(clusters))
	for range s.rounds {
		write, err := bareWrites(s.dir, s.duration)
		if err != nil {
			return "", err
		}
		read, err := s.measure(ctx, clusters[0], "sget", load{1, 1}, s.duration)
		if err != nil {
			return "", err
		}
		for i, c := range clusters {
			put, err := s.measure(ctx, c, "put", load{1, 1}, s.duration)
			if err != nil {
				return "", err
			}
			ratios[i] = append(ratios[i], float64(put.result().p50)/float64(read.result().p50+write.result().p50))
		}
	}
	return compareLine("median latency of a put on three members, 1 client, divided by the lower bound", ratios), nil
}

// bareWrites repeats the steps that every replicated write needs. The leader sends a message and writes to its disk.
// At the same time, a follower receives the message, writes to its disk, and responds.
func bareWrites(dir string, duration time.Duration) (m measurement, err error) {
	var disks [2]*os.File
	for i := range disks {
		if disks[i], err = os.Create(filepath.Join(dir, fmt.Sprint("bound", i))); err != nil {
			return m, err
		}
		defer disks[i].Close()
	}
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return m, err
	}
	defer l.Close()
	leader, err := net.Dial("tcp", l.Addr().String())
	if err != nil {
		return m, err
	}
	defer leader.Close()
	follower, err := l.Accept()
	if err != nil {
		return m, err
	}
	ended := make(chan error, 1)
	go func() {
		defer follower.Close()
		ended <- bareFollower(follower, disks[1])
	}()
	record := make([]byte, boundRecord)
	for start := time.Now(); err == nil && m.elapsed < duration; m.elapsed = time.Since(start) {
		began := time.Now()
		if _, err = leader.Write(record); err == nil {
			err = writeDurably(disks[0], record)
		}
		if err == nil {
			_, err = io.ReadFull(leader, record[:1])
		}
		m.took = append(m.took, time.Since(began))
	}
	return m, errors.Join(err, leader.Close(), <-ended)
}

func bareFollower(leader net.Conn, disk *os.File) error {
	record := make([]byte, boundRecord)
	for {
		if _, err := io.ReadFull(leader, record); errors.Is(err, io.EOF) {
			return nil
		} else if err != nil {
			return err
		}
		if err := writeDurably(disk, record); err != nil {
			return err
		}
		if _, err := leader.Write(record[:1]); err != nil {
			return err
		}
	}
}

// writeDurably overwrites the start of a file, so that the file system does not have to write metadata.
func writeDurably(f *os.File, record []byte) error {
	if _, err := f.WriteAt(record, 0); err != nil {
		return err
	}
	return unix.Fdatasync(int(f.Fd()))
}
