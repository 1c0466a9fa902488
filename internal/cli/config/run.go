package config

import (
	"bytes"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"maps"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/concord-kv/concord/client"
	"github.com/concord-kv/concord/internal/cli/cmdutil"
	"github.com/concord-kv/concord/internal/cli/output"
	"github.com/concord-kv/concord/internal/config/configfile"
	"github.com/concord-kv/concord/internal/config/keyfiles"
	"github.com/concord-kv/concord/internal/config/lastgood"
	"github.com/concord-kv/concord/internal/config/reload"
	"github.com/concord-kv/concord/internal/input/flagvalue"
	"github.com/concord-kv/concord/internal/input/usererr"
	"github.com/concord-kv/concord/internal/keys/keymirror"
	"github.com/concord-kv/concord/internal/sys/childprocess"
	"github.com/concord-kv/concord/internal/sys/envvar"
	"github.com/concord-kv/concord/internal/text/duration"
	"github.com/concord-kv/concord/kv"
)

const runHelp = `Run a program with its configuration from the cluster. The program receives each key that
starts with the prefix as an environment variable. The name of the variable is the rest of
the key in upper case, with _ instead of all characters except ASCII letters and digits: with
the prefix app/, the key app/db/host is the variable DB_HOST, or DB__HOST with --separator __.
With --files, the command writes each key to a file in a directory instead.

Repeat --prefix to merge several prefixes. If they contain the same name, the later one wins.

After a change of the keys, the command restarts the program. With --signal, it sends a
signal to the program instead. It first waits for a random time, so that not all machines
restart the program at the same time. All values are always from the same revision. If the
new keys are invalid or fail --check, the program continues with the old values. With --settle,
a program that fails after a change returns to its previous values. With --cache, it can also
start with its last good values, even while the cluster is unavailable.

With --in-turn, the instances of a service apply a change one after the other. Each waits for
the lock with this name, and holds it until --settle and --ready have passed. An instance whose
program fails keeps the lock until its values change again, so the others keep their old
values. See 'concord manual guides/last-good'.

Use --once for a job that must run to its end: the command then ignores changes. It also never
restarts a program that has begun to read a pipe or a file as its standard input, or that runs
below 'concord lock --once-per'; it only logs the change.

With --files and --signal, the files are symbolic links, and the command replaces all of
them in one atomic step. The link DIR/.current refers to a directory whose files never change.

If the program fails, the command also stops the processes that it has started.

The command returns the exit code of the program. Additional exit codes:
  1    the values fail --check at the start, or the program was stopped and cannot be restarted,
       or it has exited with 0 just after a change and its remaining processes were stopped
  3    no key starts with the prefix
  5    no member responds, or the cluster has no leader
  6    the permission for the keys, or for the lock of --in-turn, is missing
  126  the program cannot be executed
  127  the program was not found`

type runOptions struct {
	prefixes                layers
	files, signal           string
	checkCommand, cacheFile string
	ready, report           string
	checkTimeout, settle    time.Duration
	access                  accessFlags
	separator               string
	keepNames, once         bool
	randomDelay, grace      time.Duration
	inTurn                  string
	slots                   flagvalue.NonNegative // 0 without the flag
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
		Annotations: cmdutil.Properties(cmdutil.LongRunning, cmdutil.SingleValue("files", "check", "cache", "ready", "in-turn")),
	}
	flags := cmd.Flags()
	flags.SetInterspersed(false) // flags after PROGRAM belong to the program
	flags.Var(&opts.prefixes, "prefix", "use the keys that start with this prefix; can be repeated")
	flags.StringVar(&opts.files, "files", "", "write each key to a file in this directory, which belongs to the command")
	opts.access.addFlags(flags, "the files of --files", "0600")
	flags.BoolVar(&opts.keepNames, "keep-names", false, "use the rest of each key as the name of its variable, without changes")
	flags.StringVar(&opts.separator, "separator", "", "write this instead of each / in the name of a variable, for example __ for .NET")
	flags.BoolVar(&opts.once, "once", false, "read the keys only at the start, and ignore later changes")
	flags.StringVar(&opts.signal, "signal", "", "send this signal after a change, for example HUP, and do not restart the program")
	flags.Var(duration.Flag(&opts.randomDelay, 5*time.Second), "random-delay", "after a change, wait for a random time up to this limit")
	flags.Var(duration.Flag(&opts.grace, 10*time.Second), "grace", "time from SIGTERM to SIGKILL when the program is restarted")
	flags.StringVar(&opts.checkCommand, "check", "",
		"shell command that must accept new values; it receives their variables, or with --files their directory as {}")
	flags.Var(duration.Flag(&opts.checkTimeout, 30*time.Second), "command-timeout", "time limit of --check and --ready; 0 means no limit")
	flags.StringVar(&opts.cacheFile, "cache", "", cacheUsage)
	flags.Var(duration.Flag(&opts.settle, 0), "settle", "return to the previous values if the program fails within this time after a change")
	flags.StringVar(&opts.ready, "ready", "", "shell command that must succeed at the end of --settle")
	flags.StringVar(&opts.inTurn, "in-turn", "", "after a change, wait for the lock with this name, so that the instances restart in turn")
	flags.Var(&opts.slots, "slots", "with --in-turn, let this number of instances have the turn at the same time (default: 1)")
	flagvalue.OnZero(flags, flagvalue.Reject, "slots")
	flags.StringVar(&opts.report, "report", "", reportUsage)
	env.AddConnectionFlags(cmd)
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		return runProgram(cmd.Context(), env, &opts, args)
	}
	return cmd
}

func (o *runOptions) check() error {
	switch {
	case o.prefixes.String() == "":
		return usererr.Usage(errors.New("missing flag --prefix"), "Specify the start of the keys, for example --prefix app/.")
	case o.randomDelay < 0 || o.grace <= 0:
		return usererr.Usagef("invalid duration: --random-delay must not be negative, and --grace must be positive")
	case o.checkTimeout < 0:
		return usererr.Usagef("invalid duration: --command-timeout must not be negative")
	case o.files != "" && o.checkCommand != "" && !strings.Contains(o.checkCommand, "{}"):
		return usererr.Usage(errors.New("--check does not contain {}, so it would check the old files"),
			"Write {} for the directory of the new files, for example --check 'nginx -t -c {}/nginx.conf'.")
	case o.settle < 0 || o.settle == 0 && o.ready != "":
		return usererr.Usagef("--settle must not be negative, and --ready requires it")
	case o.files != "" && o.keepNames:
		return usererr.Usagef("--files and --keep-names cannot be combined")
	case o.files != "" && o.separator != "":
		return usererr.Usagef("--files and --separator cannot be combined")
	case !configfile.VariableName.MatchString("A" + o.separator):
		return usererr.Usagef("invalid value %q for --separator: must consist of letters, digits and _", o.separator)
	case o.once && o.signal != "", o.once && o.report != "":
		return usererr.Usagef("--once ignores changes, so it cannot be combined with --signal or --report")
	case o.files == "" && o.access != (accessFlags{}):
		return usererr.Usagef("--mode and --owner require --files")
	}
	for _, prefix := range o.prefixes {
		if err := cmdutil.CheckKey("value of --prefix", prefix); err != nil {
			return err
		}
	}
	return o.checkTurn()
}

// checkTurn validates --in-turn and --slots.
func (o *runOptions) checkTurn() error {
	switch {
	case o.inTurn == "" && o.slots != 0:
		return usererr.Usagef("--slots requires --in-turn")
	case o.inTurn == "":
		return nil
	case o.once:
		return usererr.Usagef("--once ignores changes, so it cannot be combined with --in-turn")
	case o.settle == 0:
		return usererr.Usage(errors.New("--in-turn requires --settle"),
			"Specify a time that is longer than the start of the program, for example --settle 10s.")
	}
	if key := os.Getenv(envvar.Lock); key != "" && canStartLockKey(key, o.inTurn) {
		return usererr.Usage(fmt.Errorf("an outer command holds the lock %q, so the turn would never come", o.inTurn),
			"Give --in-turn a lock of its own.")
	}
	for _, prefix := range o.prefixes {
		if strings.HasPrefix(o.inTurn+"/", prefix) || canStartLockKey(prefix, o.inTurn) {
			return usererr.Usage(fmt.Errorf("the keys of the lock %q lie below --prefix %q, so each turn would be a change", o.inTurn, prefix),
				"Give --in-turn a name outside of the prefixes, for example turns/web.")
		}
	}
	return cmdutil.CheckKey("value of --in-turn", o.inTurn)
}

// canStartLockKey reports whether text is the name of the lock, a slash, and at most a lease ID.
func canStartLockKey(text, lock string) bool {
	rest, isBelow := strings.CutPrefix(text, lock+"/")
	return isBelow && strings.Trim(rest, "0123456789abcdef") == ""
}

func runProgram(ctx context.Context, env *cmdutil.Env, o *runOptions, program []string) error {
	if err := o.check(); err != nil {
		return err
	}
	access, err := o.access.parse()
	if err != nil {
		return err
	}
	var signal os.Signal
	if o.signal != "" {
		if signal, err = parseSignal(o.signal); err != nil {
			return err
		}
	}
	if o.signal != "" && o.files == "" {
		fmt.Fprintln(env.Err,
			"note: the environment variables of a running program do not change; use --files, or omit --signal to restart the program")
	}
	// Warn if the --check command contains {} without --files, because {} is then not replaced by a
	// directory. This is not an error: the user may mean an empty JSON object.
	if o.files == "" && strings.Contains(o.checkCommand, "{}") {
		fmt.Fprintln(env.Err, "note: {} stands for a directory only with --files; the command of --check receives it unchanged")
	}
	if os.Getenv(envvar.ServiceID) != "" && o.signal == "" && !o.once {
		fmt.Fprintln(env.Err, "note: the instance of the service stays listed while its program restarts; "+
			"to drain it first, write 'concord run' before 'concord service run'")
	}
	defer childprocess.IgnoreReloads()()
	return env.WithClient(ctx, func(ctx context.Context, s *client.Client) (err error) {
		r := runner{
			std: env.Streams, runOptions: o, keys: keymirror.NewTracker(s), program: program, reload: signal, signals: make(chan os.Signal, 1),
			dir: keyfiles.Files{Dir: o.files, Access: access}, noted: map[string]bool{}, profile: env.ProfileVariables(),
		}
		defer r.keys.Close()
		defer r.starts.Close()
		subject := fmt.Sprintf("the prefixes %q", slices.Sorted(slices.Values(o.prefixes)))
		if r.cache, err = openCache(env, s, o.cacheFile, subject, o.files); err != nil {
			return err
		}
		defer r.cache.Close()
		r.keys.Review = r.cache.Review
		r.setLoop(newLoop(ctx, env, s, r.keys, "run", o.report))
		defer func() { r.loop.Reporter.Close(err != nil && ctx.Err() == nil) }()
		if o.inTurn != "" {
			r.turn = &turn{store: s, name: o.inTurn, slots: max(1, int(o.slots)), print: r.loop.Print, acquired: make(chan struct{}, 1)}
			r.loop.Due = r.turn.acquired
			defer r.turn.close(ctx)
		}
		if err := r.loadFirst(ctx); err != nil {
			return err
		}
		if o.files != "" {
			release, err := r.dir.Claim(fmt.Sprintf("cluster %v, prefixes %q, links %t, mode %q, owner %q, check %.8x",
				r.cluster, o.prefixes.GetSlice(), o.signal != "", strings.TrimLeft(o.access.mode, "0o"), o.access.owner,
				sha256.Sum256([]byte(o.checkCommand))))
			if errors.Is(err, keyfiles.ErrNotEmpty) || errors.Is(err, keyfiles.ErrInUse) {
				return usererr.Usage(err, "Specify a new directory: 'concord run' deletes all other files in it.")
			} else if err != nil {
				return err
			}
			defer release()
		}
		if o.once {
			r.loop.Changed = nil
		} else {
			defer cmdutil.ReportOutages(ctx, env.Err, s, []byte(o.prefixes[0]))()
		}
		return r.run(ctx)
	})
}

// runner implements 'concord run'. It starts a child process, and passes it the keys under the
// selected prefixes as environment variables or files.
type runner struct {
	profile []string // variables that select the cluster of this command
	std     cmdutil.Streams
	*runOptions
	keys  *keymirror.Tracker
	dir   keyfiles.Files
	cache *lastgood.Cache // nil without --cache
	turn  *turn           // nil without --in-turn
	// noted contains the keys about whose file name or variable the user has already been told.
	noted   map[string]bool
	program []string
	reload  os.Signal      // the value of --signal
	signals chan os.Signal // for the program
	starts  cmdutil.Restarts

	// entries is the configuration with which the child process runs.
	entries []configfile.Entry
	// previous is the configuration to fall back to if the child process fails, or nil.
	previous []configfile.Entry
	// mayUseCache is true during the first start of the child process. If that start fails, the
	// runner may fall back to the configuration saved in the --cache file.
	mayUseCache bool
	// These fields hold the last configuration with which the child process has failed, and the
	// resulting error.
	failed   map[string]string
	failure  error
	restarts bool // the running process must end for new values
	// wasChanged is true once the child process has received a configuration change. An exit soon
	// after a change counts as a failure, even with the exit code 0.
	wasChanged bool
	loop       *reload.Loop
	// revision and cluster are the revision and the cluster ID at which the keys were last read.
	revision kv.Revision
	cluster  kv.ClusterID
	// emptyPrefixes had no keys at the last read.
	emptyPrefixes []string
	// nameless lists the keys that are exactly equal to a --prefix. Stripping the prefix leaves no
	// name for their environment variable or file.
	nameless []string
	// overridden lists the keys that had no effect at the last read, because a later --prefix
	// supplied a different value for the same setting.
	overridden []kv.KeyValue
}

// notePrefixes prints a note for each value of --prefix that is probably a mistake, for example
// because no key starts with it.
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

// received returns the configuration as the child process sees it: a map from the name of each
// environment variable or file to its value.
func (r *runner) received(entries []configfile.Entry) map[string]string {
	values := map[string]string{}
	for _, e := range entries {
		values[r.nameOf(e)] = string(e.Value)
	}
	return values
}

// environment converts the configuration entries to a sorted list of environment variables. With
// --files, it returns no variables, and only checks that each key can be used as a file name.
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
			return nil, usererr.WithHint(fmt.Errorf("key %s: %q is not a valid name of an environment variable", key, name),
				"Use letters, digits and _, and no digit at the start, or use --files.")
		case exists && prefixOf(other) == prefixOf(e) && !bytes.Equal(other.Value, e.Value):
			return nil, usererr.WithHint(fmt.Errorf("the keys %s and %s are the same environment variable %s, but have different values",
				output.Printable([]byte(other.Source)), key, name),
				"Rename a key, or use --files.")
		case strings.Contains(string(e.Value), "\x00"):
			return nil, usererr.WithHint(fmt.Errorf("key %s: an environment variable cannot contain a zero byte", key), "Use --files.")
		}
		variables[name] = e
	}
	r.noteNames(entries)
	var env []string
	values := r.received(entries)
	for _, name := range slices.Sorted(maps.Keys(values)) {
		env = append(env, name+"="+values[name])
	}
	return env, nil
}

// prepareFiles prepares a change of the --files directory while the child process is still running.
func (r *runner) prepareFiles(entries []configfile.Entry, revision kv.Revision) error {
	switch {
	case r.files == "":
		return nil
	case r.signal != "":
		// Switch to the new files now. With --signal, the child process keeps running, and reloads
		// them when it gets the signal.
		return r.dir.Switch(entries, revision)
	}
	// Do not restart the child process for files that would not fit on the disk.
	return r.dir.CheckSpace(entries)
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
