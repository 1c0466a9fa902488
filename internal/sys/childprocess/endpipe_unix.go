//go:build unix

package childprocess

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"os"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"
)

const (
	// endPipeVariable describes the inherited pipe of [Options.FollowsInner]. The inner command
	// writes one line to it: its own process ID, and the exit code of its program.
	endPipeVariable = "RUN_END_PIPE"
	// firstEndDescriptor is above the descriptors that a shell script can redirect portably.
	firstEndDescriptor = 10
)

// describeEndPipe returns the value of endPipeVariable, or "" if fd is not open. The inode reveals
// the reuse of the descriptor.
func describeEndPipe(fd int) string {
	var stat unix.Stat_t
	if unix.Fstat(fd, &stat) != nil {
		return ""
	}
	return fmt.Sprintf("%d:%d:%d", fd, stat.Dev, stat.Ino)
}

// startFollowing starts the program with an end pipe. The caller must call stop, even after an
// error. If no pipe is available, only the exit of the program shows its end.
func (p *process) startFollowing() (stop func(), _ error) {
	if !p.FollowsInner {
		return func() {}, p.start()
	}
	r, w, err := os.Pipe()
	if err != nil {
		return func() {}, p.start()
	}
	defer w.Close()
	// Unlike cmd.ExtraFiles, a copy without FD_CLOEXEC replaces no socket that systemd has passed.
	if fd, err := unix.FcntlInt(w.Fd(), unix.F_DUPFD, firstEndDescriptor); err == nil {
		defer unix.Close(fd)
		p.cmd.Env = append(p.cmd.Environ(), endPipeVariable+"="+describeEndPipe(fd))
	}
	stop = func() { _ = r.Close() }
	if err := p.start(); err != nil {
		return stop, err
	}
	p.innerEnds = make(chan int, 1)
	go readEnd(r, p.group, p.innerEnds)
	return stop, nil
}

// readEnd passes on the exit code that the process program announces. Other senders are only a
// step or a background process of a script, whose end says nothing about the program.
func readEnd(pipe io.Reader, program int, ends chan<- int) {
	for lines := bufio.NewScanner(pipe); lines.Scan(); {
		var sender, code int
		if _, err := fmt.Sscan(lines.Text(), &sender, &code); err == nil && sender == program {
			ends <- code
			return
		}
	}
}

// setInnerEnded handles the end of the program of an inner command like the end of that command.
func (p *process) setInnerEnded(ctx context.Context, code int) {
	p.forwardPending(ctx)
	if p.ended {
		return
	}
	p.innerEnded = true
	p.notifyExit()
	status := p.status
	status.Code = code
	p.notifyResult(status)
}

// announceEnd sends the exit code to an outer command that has passed an end pipe, but only once.
func (p *process) announceEnd() {
	if !p.AnnouncesEnd {
		return
	}
	p.AnnouncesEnd = false
	description := os.Getenv(endPipeVariable)
	number, _, _ := strings.Cut(description, ":")
	fd, err := strconv.Atoi(number)
	if err == nil && description == describeEndPipe(fd) {
		_, _ = unix.Write(fd, fmt.Appendln(nil, os.Getpid(), p.status.Code)) // fails only if the reader has ended
	}
}
