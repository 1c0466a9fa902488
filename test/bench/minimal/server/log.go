package main

import (
	"encoding/binary"
	"io"
	"net"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"sync"
	"time"

	"golang.org/x/sys/unix"
)

// syncedLog writes the data of concurrent requests with one sync. In a cluster, it also sends the data to one other
// member and waits until this member has synced it: two disks and one round trip.
type syncedLog struct {
	wake chan struct{}

	mu      sync.Mutex
	pending []byte        // starts with 4 bytes for its length
	synced  chan struct{} // closed when pending is on disk
}

// openLog starts the log of the member name. peers is empty, or a list of NAME=ADDRESS.
func openLog(dir, name, peers string) *syncedLog {
	must(os.MkdirAll(dir, 0o700))
	l := &syncedLog{wake: make(chan struct{}, 1), pending: make([]byte, 4), synced: make(chan struct{})}
	file := createFile(filepath.Join(dir, "log"))
	var follower net.Conn
	if members := strings.Split(peers, ","); len(members) > 1 {
		i := slices.IndexFunc(members, func(m string) bool { return strings.HasPrefix(m, name+"=") })
		_, own, _ := strings.Cut(members[i], "=")
		_, next, _ := strings.Cut(members[(i+1)%len(members)], "=")
		listener, err := net.Listen("tcp", own)
		must(err)
		go follow(listener, createFile(filepath.Join(dir, "follower")))
		for follower, err = net.Dial("tcp", next); err != nil; follower, err = net.Dial("tcp", next) {
			time.Sleep(10 * time.Millisecond) // the other member is still starting
		}
	}
	go l.run(file, follower)
	return l
}

// append adds data to the next write. The returned channel is closed when the data is on disk.
func (l *syncedLog) append(data ...[]byte) <-chan struct{} {
	l.mu.Lock()
	defer l.mu.Unlock()
	if len(l.pending) == 4 {
		l.wake <- struct{}{}
	}
	for _, part := range data {
		l.pending = append(l.pending, part...)
	}
	return l.synced
}

func (l *syncedLog) run(file *logFile, follower net.Conn) {
	data := make([]byte, 4)
	for range l.wake {
		runtime.Gosched() // runnable requests can still add their data to this write
		l.mu.Lock()
		synced := l.synced
		data, l.pending, l.synced = l.pending, data[:4], make(chan struct{})
		l.mu.Unlock()
		if follower != nil {
			binary.BigEndian.PutUint32(data, uint32(len(data)-4))
			_, _ = follower.Write(data) // fails only at the end of the benchmark
		}
		file.write(data)
		if follower != nil {
			_, _ = io.ReadFull(follower, data[:1])
		}
		close(synced)
	}
}

// follow syncs the writes of another member to disk, and acknowledges each write with one byte.
func follow(l net.Listener, file *logFile) {
	leader, err := l.Accept()
	must(err)
	for data := make([]byte, 64<<10); ; {
		n, err := io.ReadAtLeast(leader, data, 4)
		if err != nil {
			return
		}
		size := 4 + int(binary.BigEndian.Uint32(data))
		if size > len(data) {
			data = append(data, make([]byte, size-len(data))...)
		}
		if _, err := io.ReadFull(leader, data[n:size]); err != nil {
			return
		}
		file.write(data[:size])
		_, _ = leader.Write(data[:1]) // after an error, the next read also fails
	}
}

// logFile is a file of a fixed size that is overwritten repeatedly, so that a sync writes no file system metadata.
type logFile struct {
	file   *os.File
	offset int64
}

const logFileSize = 32 << 20

func createFile(path string) *logFile {
	f, err := os.Create(path)
	must(err)
	for range logFileSize / 4096 { // larger writes would create large pages in the page cache, which slow down small syncs
		_, err = f.Write(make([]byte, 4096))
		must(err)
	}
	must(f.Sync())
	return &logFile{file: f}
}

func (f *logFile) write(data []byte) {
	if f.offset+int64(len(data)) > logFileSize {
		f.offset = 0
	}
	_, err := f.file.WriteAt(data, f.offset)
	must(err)
	must(unix.Fdatasync(int(f.file.Fd())))
	f.offset += int64(len(data))
}
