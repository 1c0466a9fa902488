// Package crashpoint tests how an operation copes with interruptions. At each file system call that
// the operation makes, it injects a crash in one run and an error in another.
package crashpoint

import (
	"errors"
	"flag"
	"fmt"
	"math"
	"math/rand/v2"
	"regexp"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"testing/synctest"

	"github.com/concord-kv/concord/internal/storage/vfs"
)

// Fault is what happens at one call.
type Fault string

// The faults that a test can inject. The first three are crashes, after which all further file
// system calls fail too.
const (
	Kill             Fault = "kill"               // unsynced changes remain
	PowerLoss        Fault = "power loss"         // all unsynced changes are lost
	PartialPowerLoss Fault = "partial power loss" // a write is torn, and a random part of the unsynced changes is lost
	IOError          Fault = "I/O error"          // one call fails
	NoSpace          Fault = "no space"           // one call fails, a write in its middle
	FullDisk         Fault = "full disk"          // like NoSpace, and all further calls that may need space fail too
)

// ErrCrash is the error of all calls after a crash.
var ErrCrash = errors.New("simulated crash")

func (f Fault) isCrash() bool { return f == Kill || f == PowerLoss || f == PartialPowerLoss }

func (f Fault) err() error {
	switch {
	case f.isCrash():
		return ErrCrash
	case f == IOError:
		return syscall.EIO
	}
	return syscall.ENOSPC
}

// faultsAt returns the faults to inject into a file system call of the given kind. It returns no
// crashes for reads, because a read changes nothing: a crash there has the same result as a crash
// at the next call.
func faultsAt(kind vfs.OpKind) []Fault {
	switch {
	case kind == vfs.OpRead, kind == vfs.OpReadDir:
		return []Fault{IOError}
	case mayNeedSpace(kind):
		return []Fault{PowerLoss, Kill, IOError, PartialPowerLoss, NoSpace, FullDisk}
	}
	return []Fault{PowerLoss, Kill, IOError, PartialPowerLoss, NoSpace}
}

func mayNeedSpace(kind vfs.OpKind) bool {
	return slices.Contains([]vfs.OpKind{vfs.OpWrite, vfs.OpAllocate, vfs.OpSync, vfs.OpSyncDir, vfs.OpMkdir, vfs.OpRename}, kind)
}

// call identifies a file system call across test runs, for example "the third write to file X".
// Calls are counted per kind and file, so goroutines that use other files do not affect the count.
type call struct {
	kind    vfs.OpKind
	name    string
	earlier int // calls with the same kind and name
}

// randomID matches an ID after a prefix in a file name. It differs between runs.
var randomID = regexp.MustCompile(`-[0-9a-f]{16}`)

var all = flag.Bool("crashpoints.all", false, "inject every fault at every call also in the tests that need much time")

// Each runs a test once for every fault at every file system call inside [Disk.Interrupt]. Every
// run has a new disk and uses virtual time.
//
// The calls are first recorded without faults. There must be at least minCalls, and they must be
// the same in every run.
func Each(t *testing.T, minCalls int, test func(*testing.T, *Disk)) {
	t.Helper()
	if missed := each(t, minCalls, test, true); missed > 0 {
		t.Fatalf("%d faults were never injected", missed)
	}
}

// EachOnce is a cheaper [Each] for slow tests. It tries only one kind of fault per file system
// call, unless -crashpoints.all is set.
//
// The test need not make the same calls in every run. EachOnce requires only that three quarters of
// the faults can be injected.
func EachOnce(t *testing.T, minCalls int, test func(*testing.T, *Disk)) {
	t.Helper()
	each(t, minCalls, test, *all)
}

// attemptsPerCall limits how often a test is run to inject one fault. The fault is planned for a
// specific file system call. If a run passes without making that call, the test is run again.
const attemptsPerCall = 3

// each implements [Each]. If allFaults is false, it tries only one fault per file system call. It
// returns the number of faults that it could not inject.
func each(t *testing.T, minCalls int, test func(*testing.T, *Disk), allFaults bool) (missed int) {
	t.Helper()
	calls := typicalCalls(t, test)
	if len(calls) < minCalls {
		t.Fatalf("the operation makes only %d calls, want at least %d", len(calls), minCalls)
	}
	runs, reached := 0, 0
	turns := map[vfs.OpKind]int{}
	for i, at := range calls {
		faults := faultsAt(at.kind)
		if !allFaults {
			faults = []Fault{faults[turns[at.kind]%len(faults)]}
			turns[at.kind]++
		}
		for _, fault := range faults {
			runs++
			if runUntilInjected(t, test, fault, at, uint64(i)) {
				reached++
			}
		}
	}
	// Require that three quarters of the runs have reached the file system call that was meant to
	// fail. Some runs miss it, because the calls depend on goroutine scheduling.
	if reached < runs*3/4 {
		t.Fatalf("only %d of %d runs have reached their call", reached, runs)
	}
	t.Logf("%d faults at %d calls; %d runs have not reached their call", reached, len(calls), runs-reached)
	return runs - reached
}

func runUntilInjected(t *testing.T, test func(*testing.T, *Disk), fault Fault, at call, seed uint64) (injected bool) {
	t.Helper()
	var d *Disk
	for range attemptsPerCall {
		d = run(t, test, fault, at, seed)
		if d.Injected() != nil {
			return true
		}
	}
	t.Logf("never injected: %v", d)
	return false
}

// typicalCalls returns the file system calls of a typical run without faults. It runs the test five
// times, and picks the run with the median number of calls. A single run could include a periodic
// background task by chance.
func typicalCalls(t *testing.T, test func(*testing.T, *Disk)) []call {
	t.Helper()
	var recorded [][]call
	for range 5 {
		recorded = append(recorded, run(t, test, "", call{}, 0).calls)
	}
	slices.SortFunc(recorded, func(a, b []call) int { return len(a) - len(b) })
	return recorded[len(recorded)/2]
}

func run(t *testing.T, test func(*testing.T, *Disk), fault Fault, at call, seed uint64) *Disk {
	t.Helper()
	d := &Disk{Mem: new(vfs.Mem), Rand: rand.New(rand.NewPCG(seed, 0)), FullFor: math.MaxInt, fault: fault, at: at, counts: map[call]int{}}
	d.Hook = d.before
	defer func() {
		if t.Failed() {
			t.Logf("the failed run had %v", d)
		}
	}()
	synctest.Test(t, func(t *testing.T) { test(t, d) })
	return d
}

// Disk is the in-memory file system for one test run with an injected fault. Do not change
// Disk.Hook.
type Disk struct {
	*vfs.Mem
	// Rand is a source of random numbers. Its seed depends on the file system call at which this
	// run injects its fault.
	Rand *rand.Rand
	// MountPoint, if not empty, is a directory that simulates a mount point: renaming a file to a
	// path outside it fails.
	MountPoint string
	// FullFor says how long the simulated disk stays full after the fault [FullDisk]. It is the
	// number of further file system calls that fail. By default, the disk stays full forever.
	FullFor int
	// OnCrash, if not nil, is called at the moment of a simulated crash. The crash stops only the
	// disk, and the goroutines of the operation keep running. OnCrash should therefore stop
	// anything else that they could affect.
	OnCrash func()

	fault Fault // empty in the first run
	at    call

	mu           sync.Mutex
	interrupting bool
	injected     bool
	calls        []call
	counts       map[call]int // the field earlier of the keys is 0
}

// String describes the fault.
func (d *Disk) String() string {
	if d.fault == "" {
		return "no fault"
	}
	return fmt.Sprintf("the fault %q at %v number %d of %s", d.fault, d.at.kind, d.at.earlier+1, d.at.name)
}

// Rename renames a file. If d.MountPoint is set and the new path is outside it, Rename fails with
// EXDEV, like a rename across file systems.
func (d *Disk) Rename(from, to string) error {
	if d.MountPoint != "" && !strings.HasPrefix(to, d.MountPoint+"/") {
		return syscall.EXDEV
	}
	return d.Mem.Rename(from, to)
}

// Interrupt calls operation, and injects d.fault into the file system calls that operation makes.
// It then simulates the end of the process: all open files and locks become invalid. Afterwards,
// the disk works normally again.
func (d *Disk) Interrupt(operation func()) {
	d.setInterrupting(true)
	operation()
	d.setInterrupting(false)
	switch d.fault {
	case PowerLoss:
		d.LoseUnsynced()
	case PartialPowerLoss:
		d.Crash(d.Rand)
	default:
		d.Kill()
	}
}

func (d *Disk) setInterrupting(on bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.interrupting = on
}

// Injected returns the error of the injected fault. It returns nil if the operation under test has
// not reached the file system call at which the fault is injected.
func (d *Disk) Injected() error {
	d.mu.Lock()
	defer d.mu.Unlock()
	if !d.injected {
		return nil
	}
	return d.fault.err()
}

// FailsOneRead reports whether the fault is a failed read, which succeeds if it is repeated.
func (d *Disk) FailsOneRead() bool { return d.fault == IOError && d.at.kind == vfs.OpRead }

func (d *Disk) before(op vfs.Op) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	if !d.interrupting {
		return nil
	}
	if d.injected {
		return d.afterFault(op)
	}
	name := randomID.ReplaceAllString(op.Name, "-ID")
	first := call{kind: op.Kind, name: name}
	current := call{kind: op.Kind, name: name, earlier: d.counts[first]}
	d.counts[first]++
	d.calls = append(d.calls, current)
	if d.fault == "" || current != d.at {
		return nil
	}
	return d.inject(op)
}

func (d *Disk) afterFault(op vfs.Op) error {
	if d.fault.isCrash() {
		return ErrCrash
	}
	if d.fault == FullDisk && d.FullFor > 0 && mayNeedSpace(op.Kind) {
		d.FullFor--
		return syscall.ENOSPC
	}
	return nil
}

func (d *Disk) inject(op vfs.Op) error {
	d.injected = true
	if d.fault.isCrash() && d.OnCrash != nil {
		d.OnCrash()
	}
	tears := d.fault == PartialPowerLoss || d.fault == NoSpace || d.fault == FullDisk
	if tears && op.Kind == vfs.OpWrite {
		return &vfs.ShortWrite{N: int(op.Len / 2), Err: d.fault.err()}
	}
	return d.fault.err()
}
