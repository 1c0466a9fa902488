// Package stack saves the CPU time that Go needs to enlarge the stacks of new goroutines. gRPC starts a goroutine for
// each call, and a call needs 4 to 8 KiB of stack.
package stack

import (
	"context"
	"runtime"
	"sync"
	"time"

	"github.com/concord-kv/concord/internal/align"
)

// Grow makes sure that the calling goroutine has 4 KiB of free stack. Go enlarges a stack by
// copying it. With an early call of Grow, this happens only once, while the stack is still almost
// empty. This saves 5 % of the CPU time of a put.
func Grow() { useFrame(false) }

//go:noinline
func useFrame(use bool) byte {
	if use {
		var frame [4608]byte
		return touch(frame[:])
	}
	return 0
}

const (
	// RaiseInitialSize adds about extraPerGoroutine bytes to the average stack size of all
	// goroutines. To do so, it starts idle goroutines that each have a stack frame of idleFrame
	// bytes. It starts none if the program has more than maxGoroutines goroutines, because the
	// larger stacks would need too much memory.
	extraPerGoroutine = 4 << 10
	idleFrame         = 100 << 10
	maxGoroutines     = 2500
	countInterval     = time.Second
)

// RaiseInitialSize makes new goroutines start with a stack of 8 KiB, until ctx ends. Compared with reused
// goroutines (grpc.NumStreamWorkers), this saves 3 to 6 % of the CPU time of a get or put.
//
// Go has no setting for this size: it uses the average stack use of all goroutines (gcComputeStartingStackSize in the
// runtime). RaiseInitialSize raises the average with idle goroutines that have large frames. The frames are never
// written, so they need almost no resident memory. The runtime still counts them, so maxBytes limits their total size.
func RaiseInitialSize(ctx context.Context, maxBytes int64) {
	var idle sync.WaitGroup
	end := make(chan struct{}) // each value ends one idle goroutine
	defer idle.Wait()
	defer close(end)
	for n := 0; ; {
		want := 0
		if all := runtime.NumGoroutine(); all <= maxGoroutines {
			want = int(min(int64(1+all*extraPerGoroutine/idleFrame), maxBytes/idleFrame))
		}
		for ; n < want; n++ {
			idle.Go(func() { waitWithFrame(end, false) })
		}
		for ; n > want+want/4; n-- {
			end <- struct{}{}
		}
		select {
		case <-ctx.Done():
			return
		case <-align.After(countInterval):
		}
	}
}

//go:noinline
func waitWithFrame(end <-chan struct{}, use bool) byte {
	if use {
		var frame [idleFrame]byte
		return touch(frame[:])
	}
	<-end
	return 0
}

// touch uses frame, so that the compiler does not remove it.
func touch(frame []byte) byte {
	for i := range frame {
		frame[i] = byte(i) ^ frame[i/2]
	}
	return frame[len(frame)-1]
}
