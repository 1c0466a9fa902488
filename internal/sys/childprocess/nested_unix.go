//go:build unix

package childprocess

import (
	"crypto/rand"
	"fmt"
	"net"
	"os"
	"slices"
	"strconv"
	"strings"
	"syscall"
)

// markerPrefix begins the name of a variable that each program with a deadline receives. Nested
// commands learn from it about the commands above them.
const markerPrefix = "LOCK_GUARD_"

// newMarker returns an environment variable (NAME=VALUE) by which a child process and its
// descendants can be found on Linux, even as orphans.
//
// The name is random, so that a nested 'concord lock' does not overwrite it. The value is the ID of
// this process.
func newMarker() string { return markerPrefix + rand.Text() + "=" + strconv.Itoa(os.Getpid()) }

func inheritedMarkers() []string {
	return slices.DeleteFunc(os.Environ(), func(entry string) bool { return !strings.HasPrefix(entry, markerPrefix) })
}

// outerCommandRuns reports whether a command with a deadline has started this process, and still
// runs. The marker alone does not show this, because a daemon keeps it after that command.
func outerCommandRuns() bool {
	return slices.ContainsFunc(inheritedMarkers(), func(marker string) bool {
		_, value, _ := strings.Cut(marker, "=")
		pid, err := strconv.Atoi(value)
		return err == nil && pid > 0 && syscall.Kill(pid, 0) != syscall.ESRCH
	})
}

// noticeAddress returns the name of an abstract socket of Linux. The socket carries no data. It
// exists while the command with this marker and user ID terminates all its descendants.
func noticeAddress(marker string, user int) string { return fmt.Sprintf("@%s/%d", marker, user) }

// announceTermination tells nested commands that their programs receive SIGTERM from this process.
// They then send none themselves, because many programs abort their shutdown at a second signal.
// Call it before the first signal.
func (p *process) announceTermination() {
	if p.kill == nil && len(p.others()) > 0 {
		p.notice, _ = net.ListenPacket("unixgram", noticeAddress(p.marker, os.Geteuid())) // without it, SIGTERM arrives twice
	}
}

func (p *process) closeNotice() {
	if p.notice != nil {
		_ = p.notice.Close()
	}
}

// outerCommandTerminates reports whether an outer command has called announceTermination. Only a
// command of this user or of root counts, because the signals of others do not reach the program.
func outerCommandTerminates() bool {
	for _, marker := range inheritedMarkers() {
		for _, user := range []int{os.Geteuid(), 0} {
			if notice, err := net.Dial("unixgram", noticeAddress(marker, user)); err == nil {
				_ = notice.Close()
				return true
			}
		}
	}
	return false
}
