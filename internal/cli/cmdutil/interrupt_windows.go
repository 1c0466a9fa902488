package cmdutil

import (
	"syscall"

	"github.com/concord-kv/concord/internal/sys/childprocess"
)

// ReceivedSignal returns 0 on Windows, where a shell does not ask how its command has ended.
func ReceivedSignal() syscall.Signal { return 0 }

// DieFromInterrupt does nothing on Windows, where no process dies from a signal.
func DieFromInterrupt() {}

// ShareInterrupt does nothing on Windows, where all processes of a console receive Ctrl-C.
func ShareInterrupt(childprocess.Status) {}
