package config

import (
	"bytes"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"os/exec"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/spf13/cobra"

	"github.com/concord-kv/concord/internal/cli/clierr"
	"github.com/concord-kv/concord/internal/cli/cmdutil"
	"github.com/concord-kv/concord/internal/cli/output"
	"github.com/concord-kv/concord/internal/config/configfile"
	"github.com/concord-kv/concord/internal/config/keyfiles"
	"github.com/concord-kv/concord/internal/config/lastgood"
	"github.com/concord-kv/concord/internal/keys/keymirror"
	"github.com/concord-kv/concord/internal/keys/retry"
	"github.com/concord-kv/concord/internal/sys/childprocess"
	"github.com/concord-kv/concord/internal/text/duration"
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
new keys are invalid or fail --check, the program continues with the old values. With --cache,
the program can also start with its last good values, even while the cluster is unavailable.

With --files and --signal, the files are symbolic links, and the command replaces all of
them in one atomic step. The link DIR/.current refers to a directory whose files never change.

The command returns the exit code of the program. Additional exit codes:
  1    the values fail --check at the start
  3    no key starts with the prefix
  5    no member responds, or the cluster has no leader
  126  the program cannot be executed
  127  the program was not found`

type runOptions struct {
	prefixes                layers
	files, signal           string
	checkCommand, cacheFile string
	checkTimeout            time.Duration
	access                  accessFlags
	keepNames               bool
	randomDelay, grace      time.Duration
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
		Annotations: cmdutil.Properties(cmdutil.LongRunning, cmdutil.SingleValue("files", "check", "cache")),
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
	flags.StringVar(&opts.checkCommand, "check", "",
		"shell command that must accept new values; it receives their variables, or with --files their directory as {}")
	flags.Var(duration.Flag(&opts.checkTimeout, 30*time.Second), "command-timeout", "time limit of --check; 0 means no limit")
	flags.StringVar(&opts.cacheFile, "cache", "", cacheUsage)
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
	case o.checkTimeout < 0:
		return clierr.Usagef("invalid duration: --command-timeout must not be negative")
	case o.files != "" && o.checkCommand != "" && !strings.Contains(o.checkCommand, "{}"):
		return clierr.Usage(errors.New("--check does not contain {}, so it would check the old files"),
			"Write {} for the directory of the new files, for example --check 'nginx -t -c {}/nginx.conf'.")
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
	if o.files == "" && strings.Contains(o.checkCommand, "{}") { // not an error, because it can be JSON
		fmt.Fprintln(env.Err, "note: {} stands for a directory only with --files; the command of --check receives it unchanged")
	}
	return env.WithStore(ctx, func(ctx context.Context, s kv.Store) error {
		r := runner{
			std: env.Streams, runOptions: o, keys: keymirror.NewTracker(s), program: program, reload: reload, signals: make(chan os.Signal, 1),
			dir: keyfiles.Files{Dir: o.files, Access: access}, noted: map[string]bool{}, profile: env.ProfileVariables(),
		}
		defer r.keys.Close()
		subject := fmt.Sprintf("the prefixes %q", slices.Sorted(slices.Values(o.prefixes)))
		if r.cache, err = openCache(env, s, o.cacheFile, subject, o.files); err != nil {
			return err
		}
		defer r.cache.Close()
		r.keys.OnError = r.cache.EraseIfDenied
		if err := r.loadFirst(ctx); err != nil {
			return err
		}
		if o.files != "" {
			release, err := r.dir.Claim(fmt.Sprintf("cluster %v, prefixes %q, links %t, mode %q, owner %q, check %.8x",
				r.cluster, o.prefixes.GetSlice(), o.signal != "", strings.TrimLeft(o.access.mode, "0o"), o.access.owner,
				sha256.Sum256([]byte(o.checkCommand))))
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
	keys  *keymirror.Tracker
	dir   keyfiles.Files
	cache *lastgood.Cache // nil without --cache
	// noted contains the keys whose escaped file names were reported.
	noted   map[string]bool
	program []string
	reload  os.Signal      // the value of --signal
	signals chan os.Signal // for the program

	// entries is the configuration that the program uses.
	entries []configfile.Entry
	// working is the configuration of the last start.
	working []configfile.Entry
	// unsaved is the source of entries until the program has started with them. It is nil for old values.
	unsaved *keymirror.Snapshot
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
	var unwritten map[string]string // the last values whose files could not be written
	for {
		entries := r.entries
		env, err := r.environment(entries)
		if err == nil {
			err = r.writeFiles()
		}
		if err != nil {
			// The disk can fill after prepareFiles. Each attempt restarts the program, so the same values get only one more.
			if values := r.received(entries); !maps.Equal(values, unwritten) {
				unwritten = values
				r.keys.SetChanged()
			}
			if err := r.loadOld(ctx, err); err != nil {
				return err
			}
			continue
		}
		running, stop := context.WithCancelCause(context.WithoutCancel(ctx))
		watching, endWatch := context.WithCancel(ctx)
		var follower sync.WaitGroup
		cmd := exec.Command(r.program[0], r.program[1:]...)
		cmd.Env = append(append(os.Environ(), r.profile...), env...)
		cmd.Stdin, cmd.Stdout, cmd.Stderr = r.std.In, r.std.Out, r.std.Err
		status, err := childprocess.Run(running, cmd, childprocess.Options{
			Grace: r.grace, Interrupted: ctx, Reloads: true, Signals: r.signals,
			OnStart: func() { follower.Go(func() { r.follow(watching, stop) }) },
		})
		endWatch()
		follower.Wait()
		restart := errors.Is(context.Cause(running), errRestart)
		stop(nil)
		if errors.Is(err, syscall.E2BIG) {
			err = r.loadOld(ctx, errors.New("the values are too large for environment variables; use --files"))
			restart = err == nil
		} else if err == nil {
			r.working = entries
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
	if r.unsaved != nil {
		r.cache.Save(r.unsaved)
	}
	var pause time.Duration // before a failed check or write is repeated; 0 if none has failed
	for problems := (problemLog{out: r.std.Err}); r.awaitChange(ctx, pause); {
		entries, snapshot, err := r.read(ctx)
		if err == nil {
			_, err = r.environment(entries)
		}
		revision, same := snapshot.Revision(), maps.Equal(r.received(entries), r.received(r.entries))
		if err == nil && !same {
			err, pause = r.runCheck(ctx, entries), nextPause(pause)
		}
		changed := err == nil && ctx.Err() == nil && (!same || r.files != "" && r.dir.Outdated(r.entries, revision))
		if changed {
			err, pause = r.prepareFiles(entries, revision), max(pause, nextPause(0))
		}
		switch {
		case ctx.Err() != nil:
			r.keys.SetChanged() // for the next start of the program
			return
		case err == nil:
			pause = 0
			problems.clear()
		case kv.CodeOf(err) == kv.Unavailable: // cmdutil.ReportOutages reports it
			continue
		case errors.As(err, new(*readError)):
			problems.printf("concord run: the new configuration cannot be read yet; the program continues: %v", err)
			continue
		default:
			problems.printf("concord run: the program continues with the old configuration: %v", withoutTemporaryName(err))
			continue
		}
		if !changed {
			r.cache.Save(snapshot)
			continue
		}
		if r.entries, r.revision = entries, revision; r.signal == "" {
			fmt.Fprintf(r.std.Err, "concord run: restart after a change at revision %d\n", revision)
			r.unsaved = snapshot
			stop(errRestart)
			return
		}
		select {
		case r.signals <- r.reload:
		default: // the program has yet to receive the previous signal
		}
		r.cache.Save(snapshot)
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

// awaitChange waits for a change of the keys, but at most for limit unless it is 0, and then for the random delay.
// It returns false if ctx ends first.
func (r *runner) awaitChange(ctx context.Context, limit time.Duration) bool {
	var again <-chan time.Time
	if limit > 0 {
		again = time.After(limit)
	}
	select {
	case <-again:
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

// prepareFiles does what is possible while the program runs: it switches the files for --signal, or else checks that
// they have space, so that a full disk causes no restart.
func (r *runner) prepareFiles(entries []configfile.Entry, revision kv.Revision) error {
	switch {
	case r.files == "":
		return nil
	case r.signal != "":
		return r.dir.Switch(entries, revision)
	}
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
