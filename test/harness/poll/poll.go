// Package poll lets a test wait for a condition. It has no dependencies, so that the tests of every
// package can use it.
package poll

import (
	"testing"
	"time"
)

// timeout is long, because tests also run on busy machines.
const timeout = 2 * time.Minute

// Until calls ok until it returns true, and ends the test if that takes too long. what describes
// the condition. Until also works with the virtual time of testing/synctest.
func Until(tb testing.TB, what string, ok func() bool) {
	tb.Helper()
	for deadline := time.Now().Add(timeout); !ok(); time.Sleep(2 * time.Millisecond) {
		if time.Now().After(deadline) {
			tb.Fatalf("condition not met within %v: %s", timeout, what)
		}
	}
}
