package main

import (
	"bufio"
	"encoding/binary"
	"fmt"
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

// syncedLog writes the data of concurrent requests to disk with one sync. In a cluster, it also
// sends the data to the other members and waits until one of them has synced it. A write then needs
// a sync on two disks and one network round trip.
type syncedLog struct {
	wake      chan struct{}
	followers []net.Conn
	acks      chan int // number of writes that a follower has synced

	mu      sync.Mutex
	pending []byte        // starts with 4 bytes for its length
	synced  chan struct{} // closed when pending is on disk
}

// openLog opens the log of the member with the given name. The parameter "peers" is empty, or a comma-separated list of
// NAME=ADDRESS.
func openLog(dir, name, peers string) *syncedLog {
	must(os.MkdirAll(dir, 0o700))
	l := &syncedLog{wake: make(chan struct{}, 1), acks: make(chan int, 1024), pending: make([]byte, 4), synced: make(chan struct{})}
	file := createFile(filepath.Join(dir, "log"))
	var others []string
	for member := range strings.SplitSeq(peers, ",") {
		if other, addr, ok := strings.Cut(member, "="); ok && other != name {
			others = append(others, addr)
		} else if ok {
			listener, err := net.Listen("tcp", addr)
			must(err)
			go acceptLeaders(listener, dir)
		}
	}
	for _, addr := range others {
		conn, err := net.Dial("tcp", addr)
		for ; err != nil; conn, err = net.Dial("tcp", addr) {
			time.Sleep(10 * time.Millisecond) // the other member is still starting
		}
		l.followers = append(l.followers, conn)
		go l.readAcks(conn)
	}
	go l.run(file)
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

func (l *syncedLog) run(file *logFile) {
	data, writes := make([]byte, 4), 0
	for range l.wake {
		runtime.Gosched() // runnable requests can still add their data to this write
		l.mu.Lock()
		synced := l.synced
		data, l.pending, l.synced = l.pending, data[:4], make(chan struct{})
		l.mu.Unlock()
		binary.BigEndian.PutUint32(data, uint32(len(data)-4))
		for _, f := range l.followers {
			_, _ = f.Write(data) // fails only at the end of the benchmark
		}
		file.write(data)
		for writes++; len(l.followers) > 0 && <-l.acks < writes; {
		}
		close(synced)
	}
}

func (l *syncedLog) readAcks(follower net.Conn) {
	for buf, synced := make([]byte, 64), 0; ; l.acks <- synced {
		n, err := follower.Read(buf)
		synced += n
		if err != nil {
			return
		}
	}
}

// acceptLeaders accepts connections from the other members, and acts as a follower on each
// connection. The minimal server has no single leader: every member replicates the requests of its
// own clients.
func acceptLeaders(l net.Listener, dir string) {
	for i := 0; ; i++ {
		leader, err := l.Accept()
		must(err)
		go follow(leader, createFile(filepath.Join(dir, fmt.Sprint("follower", i))))
	}
}

// follow syncs the writes of another member to disk, and acknowledges each write with one byte.
func follow(leader net.Conn, file *logFile) {
	in := bufio.NewReaderSize(leader, 64<<10)
	for data := make([]byte, 4); ; {
		if _, err := io.ReadFull(in, data[:4]); err != nil {
			return
		}
		size := int(binary.BigEndian.Uint32(data))
		data = slices.Grow(data[:4], size)[:4+size]
		if _, err := io.ReadFull(in, data[4:]); err != nil {
			return
		}
		file.write(data)
		_, _ = leader.Write(data[:1]) // after an error, the next read also fails
	}
}

// logFile is a file that is overwritten repeatedly. Its size never changes, so a sync does not have
// to write file system metadata.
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
