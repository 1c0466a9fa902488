//go:build unix

package childprocess

import (
	"context"
	"os"
	"os/exec"
	"os/signal"
	"runtime"
	"sync"
	"syscall"
)

// helpers maps the process ID of each running command of [RunHelper] to the channel for its exit
// status. The map is needed because [Run] waits for any child, and can therefore reap such a
// command.
var helpers = struct {
	sync.Mutex
	ended map[int]chan<- syscall.WaitStatus
}{ended: map[int]chan<- syscall.WaitStatus{}}

// pollChild calls wait4(2) without blocking. If the reported child was started by [RunHelper],
// pollChild passes its status to RunHelper.
func pollChild(target, options int) (pid int, status syscall.WaitStatus, err error) {
	helpers.Lock()
	defer helpers.Unlock()
	pid, err = syscall.Wait4(target, &status, options|syscall.WNOHANG, nil)
	if ended := helpers.ended[pid]; ended != nil && !status.Stopped() {
		delete(helpers.ended, pid)
		ended <- status
	}
	return pid, status, err
}

func runHelper(ctx context.Context, cmd *exec.Cmd) (Status, error) {
	runtime.LockOSThread() // the system sends the death signal when this thread ends
	defer runtime.UnlockOSThread()
	children, ended := make(chan os.Signal, 1), make(chan syscall.WaitStatus, 1)
	signal.Notify(children, syscall.SIGCHLD)
	defer signal.Stop(children)
	cmd.SysProcAttr, cmd.WaitDelay = &syscall.SysProcAttr{Setsid: true}, outputTime
	setDeathSignal(cmd.SysProcAttr)
	helpers.Lock()
	if err := cmd.Start(); err != nil {
		helpers.Unlock()
		return startStatus(err), err
	}
	f := family{group: cmd.Process.Pid}
	helpers.ended[f.group] = ended
	helpers.Unlock()
	for canceled := ctx.Done(); ; {
		select {
		case <-children:
			_, _, _ = pollChild(f.group, 0) // fails if Run has already reaped the helper
		case <-canceled:
			canceled = nil
			f.signalAll(syscall.SIGKILL)
		case status := <-ended:
			f.signalAll(syscall.SIGKILL)
			_ = cmd.Wait() // only closes the pipes
			if status.Signaled() {
				return Status{Code: 128 + int(status.Signal())}, nil
			}
			return Status{Code: status.ExitStatus()}, nil
		}
	}
}
