package cmdutil

import (
	"context"
	"errors"
	"fmt"
	"os"

	"github.com/spf13/cobra"

	"github.com/concord-kv/concord/internal/cli/clierr"
	"github.com/concord-kv/concord/internal/input/usererr"
	"github.com/concord-kv/concord/internal/sys/childprocess"
	"github.com/concord-kv/concord/internal/text/quote"
)

// WriteTemporary writes a value to a new file that only this user can read. For pattern, see
// [os.CreateTemp].
func WriteTemporary(pattern string, value []byte) (path string, err error) {
	f, err := os.CreateTemp("", pattern)
	if err != nil {
		return "", err
	}
	_, err = f.Write(value)
	if err = errors.Join(err, f.Close()); err != nil {
		return "", errors.Join(err, os.Remove(f.Name()))
	}
	return f.Name(), nil
}

// ProgramArgs returns the arguments NAME and PROGRAM of cmd. PROGRAM follows --.
func ProgramArgs(cmd *cobra.Command, args []string) (name string, program []string, err error) {
	usage := "Usage: " + cmd.CommandPath() + " NAME -- PROGRAM"
	dash := cmd.ArgsLenAtDash()
	if dash >= 0 {
		args, program = args[:dash], args[dash:]
	}
	if err := CheckKeys(cmd.Flags(), 0, len(args)); err != nil {
		return "", nil, err
	}
	switch {
	case len(args) == 0:
		return "", nil, usererr.Usage(errors.New("missing argument NAME"), usage)
	case len(args) > 1:
		return "", nil, usererr.Usage(
			fmt.Errorf("unexpected argument %q; nothing was done", args[1]),
			"Write -- before the program: '"+cmd.CommandPath()+" "+quote.Shell(args[0])+" -- "+quote.Shell(args[1])+"'.",
		)
	case args[0] == "":
		return "", nil, usererr.Usage(errors.New("the argument NAME is empty; nothing was done"),
			"Check that the variable in the command is set.")
	case dash >= 0 && (len(program) == 0 || program[0] == ""):
		return "", nil, usererr.Usage(errors.New("there is no program after --; nothing was done"), usage)
	}
	return args[0], program, nil
}

// ProgramResult returns an error that makes this process exit with the same code as its child
// process, or nil for code 0. Pass it the results of [childprocess.Run].
func ProgramResult(ctx context.Context, std Streams, program string, status childprocess.Status, err error) error {
	if err != nil && ctx.Err() == nil {
		fmt.Fprintf(std.Err, "concord: start %s: %v\n", program, err)
	}
	status.Raise()
	if status.Code == 0 {
		return nil
	}
	return clierr.Exit(status.Code)
}

// ShellCommand returns the program and the arguments that run command in the shell of the system.
func ShellCommand(command string) (name string, args []string) { return childprocess.Shell(command) }
