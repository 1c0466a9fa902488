// Package stack enlarges the stack of a new goroutine in one step; see design decision 9 in
// docs/contributing/adr.
package stack

// Grow makes sure that the calling goroutine has 4 KiB of free stack. Go enlarges a stack by
// copying it. With an early call of Grow, this happens only once, while the stack is still almost
// empty.
func Grow() { useFrame(false) }

//go:noinline
func useFrame(use bool) byte {
	if use {
		var frame [4608]byte
		return touch(frame[:])
	}
	return 0
}

// touch writes and reads every byte of its argument, so that the compiler cannot optimize away the
// array on the caller's stack.
func touch(frame []byte) byte {
	for i := range frame {
		frame[i] = byte(i) ^ frame[i/2]
	}
	return frame[len(frame)-1]
}
