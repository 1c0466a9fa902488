package virtual

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/concord-kv/concord/internal/member/testhooks"
	"github.com/concord-kv/concord/internal/storage/vfs"
)

// DataDir is a data directory for a [Machine]. It does not exist on the real machine.
const DataDir = "/simulated-disk/data"

// Machine is the host of a member whose test must choose all options of concord.Open.
type Machine struct{ syncTime atomic.Int64 }

// Context returns a context with which concord.Open uses an empty disk in memory, and the clock and
// the network of [Run].
func (m *Machine) Context(ctx context.Context) context.Context {
	start := time.Now()
	disk := &vfs.Mem{Hook: func(op vfs.Op) error {
		if op.Kind == vfs.OpSync {
			time.Sleep(time.Duration(m.syncTime.Swap(0)))
		}
		return nil
	}}
	return testhooks.NewContext(ctx, &testhooks.Environment{Files: disk, Dial: Dial, Now: func() int64 { return int64(time.Since(start)) }})
}

// DelayNextSync makes the next sync of a file take the time d.
func (m *Machine) DelayNextSync(d time.Duration) { m.syncTime.Store(int64(d)) }
