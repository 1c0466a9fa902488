//go:build unix

package cmdutil

import (
	"syscall"

	"github.com/concord-kv/concord/internal/sys/childprocess"
)

// ReceivedSignal returns the signal that has ended the context of the command, or 0.
func ReceivedSignal() syscall.Signal { return childprocess.Received() }

// DieFromInterrupt ends this process with SIGINT.
func DieFromInterrupt() { childprocess.RaiseInterrupt() }

// ShareInterrupt calls [childprocess.Status.ShareInterrupt].
func ShareInterrupt(status childprocess.Status) { status.ShareInterrupt() }
