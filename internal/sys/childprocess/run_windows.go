package childprocess

import (
	"context"
	"errors"
	"os"
	"os/exec"
	"os/signal"
	"syscall"
	"unsafe"

	"golang.org/x/sys/windows"
)

// run is the implementation for Windows, which has no process groups and no SIGTERM. A job object
// contains the program and all processes that it starts. The differences from other systems are:
//   - When ctx ends, Windows ends all processes of the job immediately. Grace and Deadline have no
//     effect.
//   - All processes of the job end when the program has ended, and when this process ends.
//   - Ctrl-C reaches the program directly, because both processes use the same console. BeforeStop
//     and Finish have no effect.
func run(ctx context.Context, cmd *exec.Cmd, o Options) (Status, error) {
	signals := make(chan os.Signal, 1)
	signal.Notify(signals, os.Interrupt) // only the program decides whether Ctrl-C ends it
	defer signal.Stop(signals)
	if o.interrupted() {
		return interruptedStatus(), context.Cause(o.Interrupted)
	}
	if ctx.Err() != nil {
		return Status{Code: 126}, context.Cause(ctx)
	}
	job, err := newJob()
	if err != nil {
		return Status{Code: 126}, err
	}
	defer windows.CloseHandle(job)
	quoteForShell(cmd)
	if err := cmd.Start(); err != nil {
		return startStatus(err), err
	}
	if err := assign(job, cmd.Process.Pid); err != nil {
		_ = cmd.Process.Kill()
		_ = cmd.Wait()
		return Status{Code: 126}, err
	}
	if o.OnStart != nil {
		o.OnStart()
	}
	stop := context.AfterFunc(ctx, func() { _ = windows.TerminateJobObject(job, 1) })
	defer stop()
	_ = cmd.Wait() // ProcessState contains the exit code
	status := Status{Code: cmd.ProcessState.ExitCode(), StopRequested: len(signals) > 0}
	o.notifyExit()
	o.notifyResult(status)
	return status, nil
}

func runHelper(ctx context.Context, cmd *exec.Cmd) (Status, error) { return run(ctx, cmd, Options{}) }

// newJob returns a job object whose processes end when its handle is closed.
func newJob() (windows.Handle, error) {
	job, err := windows.CreateJobObject(nil, nil)
	if err != nil {
		return 0, os.NewSyscallError("CreateJobObject", err)
	}
	info := windows.JOBOBJECT_EXTENDED_LIMIT_INFORMATION{
		BasicLimitInformation: windows.JOBOBJECT_BASIC_LIMIT_INFORMATION{LimitFlags: windows.JOB_OBJECT_LIMIT_KILL_ON_JOB_CLOSE},
	}
	_, err = windows.SetInformationJobObject(job, windows.JobObjectExtendedLimitInformation,
		uintptr(unsafe.Pointer(&info)), uint32(unsafe.Sizeof(info)))
	if err != nil {
		_ = windows.CloseHandle(job)
		return 0, os.NewSyscallError("SetInformationJobObject", err)
	}
	return job, nil
}

func assign(job windows.Handle, pid int) error {
	process, err := windows.OpenProcess(windows.PROCESS_SET_QUOTA|windows.PROCESS_TERMINATE, false, uint32(pid))
	if err != nil {
		return os.NewSyscallError("OpenProcess", err)
	}
	defer windows.CloseHandle(process)
	return os.NewSyscallError("AssignProcessToJobObject", windows.AssignProcessToJobObject(job, process))
}

// EnableGuard does nothing on Windows. No watchdog process is needed, because a job object kills
// the children when this process ends.
func EnableGuard() {}

// Raise does nothing on Windows. The calling shell receives Ctrl-C directly there, so this process
// need not pass it on.
func (Status) Raise() {}

// prepareSignals does nothing, because Run forwards no signals on Windows.
func prepareSignals() {}

// exitBy ends this process with the exit code that shells report for the signal s.
func exitBy(s syscall.Signal) { os.Exit(128 + int(s)) }

// exitIfOutputBlocks does nothing on Windows, which cannot poll a pipe to detect blocked output.
func exitIfOutputBlocks(context.Context, syscall.Signal) {}

// IgnoreReloads does nothing, because Windows has no SIGHUP.
func IgnoreReloads() (restore func()) { return func() {} }

// StartRelay fails on Windows, where no process outlives its program.
func StartRelay(_, _ *os.File) error { return errors.ErrUnsupported }
