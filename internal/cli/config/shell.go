package config

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"runtime"
	"strings"
	"syscall"
	"time"

	"github.com/concord-kv/concord/internal/cli/cmdutil"
	"github.com/concord-kv/concord/internal/sys/childprocess"
	"github.com/concord-kv/concord/internal/text/quote"
)

// shellCommand is the command of --check or --reload.
type shellCommand struct {
	flag, text string
	variables  []string      // in addition to those of this process
	out        io.Writer     // for both of its outputs
	timeout    time.Duration // 0 means no limit
}

// run runs the shell command through the given callback, and returns nil if the exit code is 0. The
// callback must stop the command when the callback's context ends.
func (c shellCommand) run(ctx context.Context, execute func(context.Context, *exec.Cmd) (childprocess.Status, error)) error {
	name, args := cmdutil.ShellCommand(c.text)
	cmd := exec.Command(name, args...)
	cmd.Env, cmd.Stdout, cmd.Stderr = append(os.Environ(), c.variables...), c.out, c.out
	limited := ctx
	if c.timeout > 0 {
		var cancel context.CancelFunc
		limited, cancel = context.WithTimeout(ctx, c.timeout)
		defer cancel()
	}
	switch status, err := execute(limited, cmd); {
	case ctx.Err() != nil:
		return ctx.Err()
	case limited.Err() != nil:
		return commandFailure(fmt.Sprintf("the command of %s has not ended within the --command-timeout of %v", c.flag, c.timeout))
	case err != nil:
		return fmt.Errorf("the command of %s cannot start: %w", c.flag, err)
	case status.Code != 0:
		return commandFailure(fmt.Sprintf("the command of %s has failed with exit code %d%s", c.flag, status.Code, shellCodes[status.Code]))
	}
	return nil
}

var shellCodes = map[int]string{126: " (a program is not executable)", 127: " (a program was not found)"}

// commandFailure says how a [shellCommand] has ended, without its text and its output.
type commandFailure string

func (f commandFailure) Error() string { return string(f) }

// reportedReason refines a reason with the part of err that cannot contain a key name or a value.
func reportedReason(reason string, err error) string {
	if failure, ok := errors.AsType[commandFailure](err); ok {
		return string(failure)
	}
	if errno, ok := errors.AsType[syscall.Errno](err); ok {
		return reason + ": " + errno.Error()
	}
	return reason
}

// withPath replaces {} in a shell command by path, as one argument.
func withPath(command, path string) string {
	if runtime.GOOS == "windows" {
		path = `"` + path + `"` // a path on Windows cannot contain this quote
	} else {
		path = quote.Shell(path)
	}
	return strings.NewReplacer(`'{}'`, path, `"{}"`, path, "{}", path).Replace(command)
}
