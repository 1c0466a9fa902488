package keys

import (
	"bytes"
	"context"
	"fmt"
	"os"
	"os/exec"
	"runtime"
	"strconv"
	"strings"
	"unicode/utf8"

	"github.com/concord-kv/concord/internal/cli/cmdutil"
	"github.com/concord-kv/concord/internal/cli/output"
	"github.com/concord-kv/concord/internal/sys/childprocess"
	"github.com/concord-kv/concord/internal/sys/envvar"
	"github.com/concord-kv/concord/kv"
)

const execHelp = `With --exec, a shell runs your command once per change, for one change after another. The
command receives the new value on its standard input, or no input if the key was deleted. Its
environment contains:
  CONCORD_EVENT        PUT or DELETE
  CONCORD_CHANGE       initial, enter, change or leave, with --where, --changed or --initial
  CONCORD_KEY          the key
  CONCORD_REVISION     the revision of the change
  CONCORD_VALUE        the new value, if it is a text of at most 64 KiB
  CONCORD_PREV_VALUE   the value before the change, if it is a text of at most 64 KiB
  CONCORD_PREV_FILE    a temporary file with the value before the change, if there was one
If the command fails, the watch prints the exit code and continues. It also prints an error, and
skips the change, if the key contains a zero byte, which no variable can contain.`

// maxEnvValue is the maximum length of a value in the environment. Linux limits a variable to 128
// KiB.
const maxEnvValue = 64 << 10

func runForEvent(ctx context.Context, env *cmdutil.Env, command string, rev kv.Revision, ev *kv.Event) error {
	std := env.Streams
	if !isEnvKey(ev.KV.Key) { // an empty variable could make the command change the wrong files
		fmt.Fprintf(std.Err, "the command of --exec was not run for the key %s at revision %d: CONCORD_KEY cannot contain this key\n",
			output.Printable(ev.KV.Key), rev)
		return nil
	}
	name, args := cmdutil.ShellCommand(command)
	cmd := exec.Command(name, args...)
	prevFile := ""
	if ev.Prev != nil {
		var err error
		if prevFile, err = cmdutil.WriteTemporary("concord-prev-*", ev.Prev.Value); err != nil {
			return fmt.Errorf("write the file for CONCORD_PREV_FILE: %w", err)
		}
	}
	cmd.Env = append(append(os.Environ(), eventEnv(rev, ev)...), envvar.PrevFile+"="+prevFile)
	cmd.Env = append(cmd.Env, env.ProfileVariables()...)
	cmd.Stdin, cmd.Stdout, cmd.Stderr = bytes.NewReader(ev.KV.Value), std.Out, std.Err
	status, err := childprocess.Run(context.WithoutCancel(ctx), cmd, childprocess.Options{Interrupted: ctx})
	_ = os.Remove(prevFile) // before Raise, which can end this process; the command may have moved the file
	status.Raise()
	switch {
	case ctx.Err() != nil:
		return nil // the loop over the events ends
	case err != nil:
		return fmt.Errorf("start the command of --exec: %w", err)
	case output.IsBrokenPipe(std.Out):
		_, err = fmt.Fprintln(std.Out) // ends this process with SIGPIPE, like a watch that prints the changes
		return err
	case status.Code != 0:
		fmt.Fprintf(std.Err, "the command of --exec failed with exit code %d for the key %s at revision %d\n",
			status.Code, output.Printable(ev.KV.Key), rev)
	}
	return nil
}

// eventEnv returns the environment variables that describe an event to the user's command. It
// includes empty variables too, so that the command cannot inherit unrelated values for them from
// 'concord watch'.
func eventEnv(rev kv.Revision, ev *kv.Event) []string {
	var prev []byte
	if ev.Prev != nil {
		prev = ev.Prev.Value
	}
	return []string{
		envvar.Event + "=" + ev.Type.String(), envvar.Change + "=" + ev.Match.String(), envvar.Key + "=" + string(ev.KV.Key),
		envvar.Revision + "=" + strconv.FormatInt(int64(rev), 10), envvar.Value + "=" + envText(ev.KV.Value),
		envvar.PrevValue + "=" + envText(prev),
	}
}

// isEnvKey reports whether an environment variable can contain key. Windows accepts only Unicode
// text.
func isEnvKey(key []byte) bool {
	return !bytes.ContainsRune(key, 0) && (runtime.GOOS != "windows" || utf8.Valid(key))
}

// envText returns data as a string, or "" if an environment variable cannot contain the data.
func envText(data []byte) string {
	text := string(data)
	if len(text) > maxEnvValue || !utf8.ValidString(text) || strings.ContainsRune(text, 0) {
		return ""
	}
	return text
}
