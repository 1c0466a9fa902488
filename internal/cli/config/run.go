package config

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"os/exec"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/spf13/cobra"

	"github.com/concord-kv/concord/internal/childprocess"
	"github.com/concord-kv/concord/internal/cli/clierr"
	"github.com/concord-kv/concord/internal/cli/cmdutil"
	"github.com/concord-kv/concord/internal/cli/output"
	"github.com/concord-kv/concord/internal/configfile"
	"github.com/concord-kv/concord/internal/duration"
	"github.com/concord-kv/concord/internal/keyfiles"
	"github.com/concord-kv/concord/internal/keymirror"
	"github.com/concord-kv/concord/internal/retry"
	"github.com/concord-kv/concord/kv"
)

const runHelp = `Run a program with its configuration from the cluster. The program receives each key that
starts with the prefix as an environment variable. The name of the variable is the rest of
the key in upper case, with _ instead of all characters except ASCII letters and digits: with
the prefix app/, the key app/db/host is the variable DB_HOST. With --files, the command writes
each key to a file in a directory instead.

Repeat --prefix to merge several prefixes. If they contain the same name, the later one wins.

After a change of the keys, the command restarts the program. With --signal, it sends a
signal to the program instead. It first waits for a random time, so that not all machines
restart the program at the same time. All values are always from the same revision. If the
new keys are invalid, the program continues with the old values.

With --files and --signal, the files are symbolic links, and the command replaces all of
them in one atomic step. The link DIR/.current refers to a directory whose files never change.

The command returns the exit code of the program. Additional exit codes:
  3    no key starts with the prefix
  5    no member responds, or the cluster has no leader
  126  the program cannot be executed
  127  the program was not found`

type runOptions struct {
	prefixes           layers
	files, signal      string
	access             accessFlags
	keepNames          bool
	randomDelay, grace time.Duration
}

// NewRunCommand returns the command 'concord run'.
func NewRunCommand(std cmdutil.Streams) *cobra.Command {
	env := cmdutil.NewEnv(std)
	var opts runOptions
	cmd := &cobra.Command{
		Use: "run PROGRAM [ARG]...", Short: "Run a program with keys as environment variables or files",
		Long: runHelp, Args: cobra.MinimumNArgs(1),
		Example: "  concord run --prefix app/ -- ./app --verbose\n  concord run --prefix nginx/ --files /run/web --signal HUP -- " +
			"nginx -c /run/web/nginx.conf -g 'daemon off;'",
		Annotations: cmdutil.Properties(cmdutil.LongRunning, cmdutil.SingleValue("files")),
	}
	flags := cmd.Flags()
	flags.SetInterspersed(false) // flags after PROGRAM belong to the program
	flags.Var(&opts.prefixes, "prefix", "use the keys that start with this prefix; can be repeated")
	flags.StringVar(&opts.files, "files", "", "write each key to a file in this directory, which belongs to the command")
	opts.access.addFlags(flags, "the files of --files", "0600")
	flags.BoolVar(&opts.keepNames, "keep-names", false, "use the rest of each key as the name of its variable, without changes")
	flags.StringVar(&opts.signal, "signal", "", "send this signal after a change, for example HUP, and do not restart the program")
	flags.Var(duration.Flag(&opts.randomDelay, 5*time.Second), "random-delay", "after a change, wait for a random time up to this limit")
	flags.Var(duration.Flag(&opts.grace, 10*time.Second), "grace", "time from SIGTERM to SIGKILL when the program is restarted")
	env.AddConnectionFlags(cmd)
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		return runProgram(cmd.Context(), env, &opts, args)
	}
	return cmd
}

func (o *runOptions) check() error {
	switch {
	case o.prefixes.String() == "":
		return clierr.Usage(errors.New("missing flag --prefix"), "Specify the start of the keys, for example --prefix app/.")
	case o.randomDelay < 0 || o.grace <= 0:
		return clierr.Usagef("invalid duration: --random-delay must not be negative, and --grace must be positive")
	case o.files != "" && o.keepNames:
		return clierr.Usagef("--files and --keep-names cannot be combined")
	case o.files == "" && o.access != (accessFlags{}):
		return clierr.Usagef("--mode and --owner require --files")
	}
	for _, prefix := range o.prefixes {
		if err := cmdutil.CheckKey("value of --prefix", prefix); err != nil {
			return err
		}
	}
	return nil
}

func runProgram(ctx context.Context, env *cmdutil.Env, o *runOptions, program []string) error {
	if err := o.check(); err != nil {
		return err
	}
	access, err := o.access.parse()
	if err != nil {
		return err
	}
	var reload os.Signal
	if o.signal != "" {
		if reload, err = parseSignal(o.signal); err != nil {
			return err
		}
	}
	if o.signal != "" && o.files == "" {
		fmt.Fprintln(env.Err,
			"note: the environment variables of a running program do not change; use --files, or omit --signal to restart the program")
	}
	return env.WithStore(ctx, func(ctx context.Context, s kv.Store) error {
		r := runner{
			std: env.Streams, runOptions: o, keys: keymirror.NewTracker(s), program: program, reload: reload, signals: make(chan os.Signal, 1),
			dir: keyfiles.Files{Dir: o.files, Access: access}, noted: map[string]bool{}, profile: env.ProfileVariables(),
		}
		defer r.keys.Close()
		if r.entries, r.revision, err = r.read(ctx); err != nil {
			return err
		}
		r.notePrefixes()
		if o.files != "" {
			release, err := r.dir.Claim(fmt.Sprintf("cluster %v, prefixes %q, links %t, mode %q, owner %q",
				r.cluster, o.prefixes.GetSlice(), o.signal != "", strings.TrimLeft(o.access.mode, "0o"), o.access.owner))
			if errors.Is(err, keyfiles.ErrNotEmpty) || errors.Is(err, keyfiles.ErrInUse) {
				return clierr.Usage(err, "Specify a new directory: 'concord run' deletes all other files in it.")
			} else if err != nil {
				return err
			}
			defer release()
		}
		defer cmdutil.ReportOutages(ctx, env.Err, s, []byte(o.prefixes[0]))()
		return r.run(ctx)
	})
}

// runner runs a program with the keys of its prefixes.
type runner struct {
	profile []string // variables that select the cluster of this command
	std     cmdutil.Streams
	*runOptions
	keys *keymirror.Tracker
	dir  keyfiles.Files
	// noted contains the keys whose escaped file names were reported.
	noted   map[string]bool
	program []string
	reload  os.Signal      // the value of --signal
	signals chan os.Signal // for the program

	// entries is the configuration that the program uses.
	entries []configfile.Entry
	// revision and cluster are those of the last read.
	revision kv.Revision
	cluster  kv.ClusterID
	// emptyPrefixes had no keys at the last read.
	emptyPrefixes []string
	// nameless contains the keys that were equal to a prefix at the last read.
	nameless []string
}

// notePrefixes reports the prefixes that are probably not what the user means.
func (r *runner) notePrefixes() {
	for _, prefix := range r.emptyPrefixes {
		fmt.Fprintf(r.std.Err, "note: no keys start with %s\n", output.Printable([]byte(prefix)))
	}
	for _, key := range r.nameless {
		fmt.Fprintf(r.std.Err, "note: %s\n", namelessText(key))
	}
	for _, prefix := range r.prefixes {
		i := slices.IndexFunc(r.entries, func(e configfile.Entry) bool { return strings.HasPrefix(e.Key, "/") && prefixOf(e) == prefix })
		if i >= 0 && r.files == "" && !r.keepNames && !strings.HasSuffix(prefix, "/") {
			fmt.Fprintf(r.std.Err, "note: --prefix %s does not end with /, so the variable of the key %s is %s\n",
				output.Printable([]byte(prefix)), output.Printable([]byte(r.entries[i].Source)), r.nameOf(r.entries[i]))
		}
	}
}

// errRestart is the cancellation cause when 'concord run' restarts the user's program.
var errRestart = errors.New("the configuration has changed")

// run runs the user's program until it exits, and restarts it when the configuration changes.
func (r *runner) run(ctx context.Context) error {
	var working []configfile.Entry // the configuration of the last start
	for {
		entries := r.entries
		env, err := r.environment(entries)
		if err == nil {
			err = r.writeFiles()
		}
		if err != nil && working != nil {
			fmt.Fprintf(r.std.Err, "concord run: restart with the old configuration: %v\n", err)
			r.entries, working = working, nil
			continue
		} else if err != nil {
			return err
		}
		running, stop := context.WithCancelCause(context.WithoutCancel(ctx))
		watching, endWatch := context.WithCancel(ctx)
		watched := make(chan struct{})
		go func() {
			defer close(watched)
			r.follow(watching, stop)
		}()
		cmd := exec.Command(r.program[0], r.program[1:]...)
		cmd.Env = append(append(os.Environ(), r.profile...), env...)
		cmd.Stdin, cmd.Stdout, cmd.Stderr = r.std.In, r.std.Out, r.std.Err
		status, err := childprocess.Run(running, cmd, childprocess.Options{Grace: r.grace, Interrupted: ctx, Reloads: true, Signals: r.signals})
		endWatch()
		<-watched
		restart := errors.Is(context.Cause(running), errRestart)
		stop(nil)
		if errors.Is(err, syscall.E2BIG) {
			err = errors.New("the values are too large for environment variables; use --files")
			if working != nil {
				fmt.Fprintf(r.std.Err, "concord run: restart with the old configuration: %v\n", err)
				r.entries, working, restart = working, nil, true
			}
		} else if err == nil {
			working = entries
		}
		if restart && ctx.Err() == nil {
			continue
		}
		if err != nil && ctx.Err() == nil {
			fmt.Fprintf(r.std.Err, "concord: start %s: %v\n", r.program[0], err)
		}
		status.Raise()
		if status.Code == 0 {
			return nil
		}
		return clierr.Exit(status.Code)
	}
}

// follow waits for changes of the keys. After a change, it either sends a signal to the user's
// program, or calls the function stop so that the program restarts.
func (r *runner) follow(ctx context.Context, stop context.CancelCauseFunc) {
	for problems := (problemLog{out: r.std.Err}); r.awaitChange(ctx); {
		entries, revision, err := r.read(ctx)
		if err == nil {
			_, err = r.environment(entries)
		}
		switch {
		case ctx.Err() != nil:
			r.keys.SetChanged() // for the next start of the program
			return
		case err == nil:
			problems.clear()
		case kv.CodeOf(err) == kv.Unavailable: // cmdutil.ReportOutages reports it
			continue
		case errors.As(err, new(*readError)):
			problems.printf("concord run: the new configuration cannot be read yet; the program continues: %v", err)
			continue
		default:
			problems.printf("concord run: the program continues with the old configuration: %v", err)
			continue
		}
		if maps.Equal(r.received(entries), r.received(r.entries)) && (r.files == "" || !r.dir.Outdated(r.entries, revision)) {
			continue
		}
		old := r.entries
		if r.entries, r.revision = entries, revision; r.signal == "" {
			fmt.Fprintf(r.std.Err, "concord run: restart after a change at revision %d\n", revision)
			stop(errRestart)
			return
		}
		if err := r.writeFiles(); err != nil {
			fmt.Fprintf(r.std.Err, "concord run: %v\n", err)
			r.entries = old // so that the next change writes the files again
			continue
		}
		select {
		case r.signals <- r.reload:
		default: // the program has yet to receive the previous signal
		}
	}
}

// received returns the values of the program by the names of their variables or files.
func (r *runner) received(entries []configfile.Entry) map[string]string {
	values := map[string]string{}
	for _, e := range entries {
		values[r.nameOf(e)] = string(e.Value)
	}
	return values
}

func (r *runner) nameOf(e configfile.Entry) string {
	if r.keepNames || r.files != "" {
		return e.Key
	}
	return variableName(e.Key)
}

// awaitChange waits for a change of the keys, and then for the random delay. It returns false if ctx ends first.
func (r *runner) awaitChange(ctx context.Context) bool {
	select {
	case <-r.keys.Changed():
	case <-ctx.Done():
		return false
	}
	if !retry.Sleep(ctx, rand.N(r.randomDelay+1)) || ctx.Err() != nil {
		r.keys.SetChanged() // for the next start of the program
		return false
	}
	return true
}

// environment converts entries to sorted environment variables. With --files, it only checks that
// the keys are valid file names.
func (r *runner) environment(entries []configfile.Entry) ([]string, error) {
	if r.files != "" {
		names, err := r.dir.Names(entries)
		for i, name := range names {
			if e := entries[i]; name != e.Key && !r.noted[e.Key] {
				r.noted[e.Key] = true
				fmt.Fprintf(r.std.Err, "note: the file of the key %s has the name %s\n",
					output.Printable([]byte(e.Source)), output.Printable([]byte(name)))
			}
		}
		return nil, err
	}
	variables := map[string]configfile.Entry{}
	for _, e := range entries {
		name, key := r.nameOf(e), output.Printable([]byte(e.Source))
		switch other, exists := variables[name]; {
		case !configfile.VariableName.MatchString(name):
			return nil, clierr.WithHint(fmt.Errorf("key %s: %q is not a valid name of an environment variable", key, name),
				"Use letters, digits and _, and no digit at the start, or use --files.")
		case exists && prefixOf(other) == prefixOf(e) && !bytes.Equal(other.Value, e.Value):
			return nil, clierr.WithHint(fmt.Errorf("the keys %s and %s are the same environment variable %s, but have different values",
				output.Printable([]byte(other.Source)), key, name),
				"Rename a key, or use --files.")
		case strings.Contains(string(e.Value), "\x00"):
			return nil, clierr.WithHint(fmt.Errorf("key %s: an environment variable cannot contain a zero byte", key), "Use --files.")
		}
		variables[name] = e
	}
	var env []string
	values := r.received(entries)
	for _, name := range slices.Sorted(maps.Keys(values)) {
		env = append(env, name+"="+values[name])
	}
	return env, nil
}

func (r *runner) writeFiles() error {
	if r.files == "" {
		return nil
	}
	write := r.dir.Replace // the program is not running
	if r.signal != "" {
		write = r.dir.Switch
	}
	return write(r.entries, r.revision)
}
