package simulator

import (
	"errors"
	"fmt"
	"strings"
	"syscall"
	"time"

	"github.com/concord-kv/concord/internal/journal"
	"github.com/concord-kv/concord/internal/storage/vfs"
)

// diskSettings configures the disks of a run.
type diskSettings struct {
	writeTime time.Duration // mean duration of a write with its sync
	slowRate  float64       // probability that a write takes 100 times as long
}

// The errors that a disk returns.
var (
	errPower = errors.New("injected power failure")
	errIO    = fmt.Errorf("injected: %w", syscall.EIO)
	errFull  = fmt.Errorf("injected: %w", syscall.ENOSPC)
)

// disk is the simulated disk of a member, with the state of its injected faults. It survives a
// crash of the member.
type disk struct {
	member *member
	fs     vfs.FS // the file system of the processes: memory, or a wrapper by an injected bug
	memory *vfs.Mem

	// powerFailsIn is the number of write operations after which the power fails. errorIn is the
	// number of write operations after which one operation returns nextError. 0 disables the fault.
	powerFailsIn, errorIn int
	nextError             error

	delay time.Duration // added to each write

	powerLost     bool  // the power has failed, and the process must end
	returnedError bool  // the disk has returned an error since the start of the process
	damaged       bool  // a bit was flipped, or files were deleted or replaced
	fullUntil     int64 // allocations fail until this time
	stalledUntil  int64 // no write completes until this time
	slowUntil     int64 // until this time, each write takes a large part of an election timeout, but any two writes take less than one timeout together
}

func newDisk(m *member) *disk {
	d := &disk{member: m, memory: &vfs.Mem{}}
	d.memory.Hook = func(op vfs.Op) error {
		err := d.beforeOperation(op)
		m.mayLackRecords = m.mayLackRecords || err != nil && !errors.Is(err, errPower) && strings.Contains(op.Name, journal.DirName)
		return err
	}
	d.fs = d.memory
	if bug := m.sim.bug(); bug.Disk != nil {
		d.fs = bug.Disk(d.memory)
	}
	return d
}

// beforeOperation returns the injected error if a fault affects the operation op, otherwise nil.
func (d *disk) beforeOperation(op vfs.Op) error {
	if d.powerLost {
		return errPower
	}
	switch op.Kind {
	case vfs.OpRead, vfs.OpReadDir, vfs.OpLock, vfs.OpMkdir, vfs.OpOpen:
		return nil
	}
	d.member.sim.trace.add(uint64(op.Kind), uint64(op.Off), uint64(op.Len))
	if d.powerFailsIn > 0 {
		d.powerFailsIn--
		if d.powerFailsIn == 0 {
			d.powerLost = true
			if op.Kind == vfs.OpWrite {
				return &vfs.ShortWrite{N: d.member.sim.faultRand.IntN(int(op.Len) + 1), Err: errPower}
			}
			return errPower
		}
	}
	if d.errorIn > 0 {
		d.errorIn--
		if d.errorIn == 0 {
			d.returnedError = true
			return d.nextError
		}
	}
	if d.fullUntil > d.member.sim.loop.now {
		// On a copy-on-write file system, writes to allocated blocks can also fail because the disk
		// is full.
		if op.Kind == vfs.OpAllocate || op.Kind == vfs.OpWrite && (strings.HasPrefix(op.Name, "snap") || d.member.sim.faultRand.chance(0.1)) {
			return errFull
		}
	}
	return nil
}

func (d *disk) failPowerAfter(in int) { d.powerFailsIn = in }

func (d *disk) failAfter(in int, err error) { d.errorIn, d.nextError = in, err }

// fill makes the disk full until a point in virtual time.
func (d *disk) fill(until int64) { d.fullUntil = max(d.fullUntil, until) }

// writeLatency returns the random total duration of consecutive writes, each with a sync. A stall
// of the disk delays only the first write.
func (d *disk) writeLatency(writes int) time.Duration {
	s := d.member.sim
	t := 20*time.Microsecond + s.latencyRand.exponential(s.settings.disk.writeTime)
	if !s.faultsEnded && s.latencyRand.chance(s.settings.disk.slowRate) {
		t *= 100
	}
	if d.slowUntil > s.loop.now {
		t += s.latencyRand.between(s.settings.election*2/10, s.settings.election*9/20)
	}
	t = (t + d.delay) * time.Duration(writes)
	if wait := d.stalledUntil - s.loop.now; wait > 0 {
		t += time.Duration(wait)
	}
	return t
}

// crash deletes unsynced data if the power fails. If only the process ends, no data is lost.
func (d *disk) crash(kind crashKind, r random) {
	if kind == crashPowerLoss || d.powerLost {
		d.memory.Crash(r.Rand)
	} else {
		d.memory.Kill()
	}
	d.powerFailsIn, d.errorIn, d.powerLost = 0, 0, false
}

// clearErrors prepares the disk for a new process.
func (d *disk) clearErrors() { d.returnedError = false }

func (d *disk) canFail() bool { return d.returnedError || d.fullUntil > d.member.sim.loop.now }

// endFaults ends all faults of the disk, but does not repair damage.
func (d *disk) endFaults(now int64) {
	d.powerFailsIn, d.errorIn, d.fullUntil, d.stalledUntil = 0, 0, min(d.fullUntil, now), min(d.stalledUntil, now)
	d.slowUntil = min(d.slowUntil, now)
}

// flipBit inverts a random bit of a file in the directory dir. It returns a description of the
// position.
func (d *disk) flipBit(dir string, r random) (where string, ok bool) {
	names, err := d.memory.ReadDir(dir)
	if err != nil || len(names) == 0 {
		return "", false
	}
	name := dir + "/" + names[r.IntN(len(names))]
	data, err := d.memory.ReadFile(name)
	if err != nil || len(data) == 0 {
		return "", false
	}
	used := len(data)
	for used > 0 && data[used-1] == 0 {
		used-- // the zeros after the end of the log contain no data
	}
	if used == 0 {
		return "", false
	}
	if dir == "wal" {
		// Round up to whole sectors. Trailing zeros were trimmed above, but some of them may belong
		// to the last log record.
		used = min(len(data), (used+vfs.SectorSize-1)/vfs.SectorSize*vfs.SectorSize)
	}
	off := int64(r.IntN(used))
	if err := d.memory.Flip(name, off, 1<<r.IntN(8)); err != nil {
		return "", false
	}
	return fmt.Sprintf("%s byte %d of %d", name, off, used), true
}
