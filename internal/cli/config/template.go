package config

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/spf13/cobra"

	"github.com/concord-kv/concord/client"
	"github.com/concord-kv/concord/internal/cli/clierr"
	"github.com/concord-kv/concord/internal/cli/cmdutil"
	"github.com/concord-kv/concord/internal/cli/output"
	"github.com/concord-kv/concord/internal/config/keyfiles"
	"github.com/concord-kv/concord/internal/config/lastgood"
	"github.com/concord-kv/concord/internal/config/reload"
	"github.com/concord-kv/concord/internal/config/render"
	"github.com/concord-kv/concord/internal/input/usererr"
	"github.com/concord-kv/concord/internal/keys/keymirror"
	"github.com/concord-kv/concord/internal/sys/atomicfile"
	"github.com/concord-kv/concord/internal/text/duration"
	"github.com/concord-kv/concord/internal/text/textfile"
	"github.com/concord-kv/concord/kv"
)

const templateHelp = `Render a Go template from keys and services into FILE, and again after each change, until
the command is interrupted. All values are from one revision. For example:

  upstream web {
  {{- range service "web" }}
      server {{ .Address }}:{{ .Port }};
  {{- end }}
  }
  keepalive_timeout {{ keyOrDefault "nginx/keepalive" "65" }};

The functions have the names and results of those of consul-template: key, keyOrDefault,
keyExists, ls, tree, service, services, env, parseJSON, toJSON, parseYAML, toYAML and others.
'concord manual reference/templates' lists them all.

If the output differs from FILE, the command writes a temporary file, runs --check with it,
replaces FILE atomically, and runs --reload. If a key is missing or cannot be read, or the
check fails, FILE keeps its content. A failed check or reload is repeated until it succeeds.
With --cache, a start that cannot use the values of the cluster uses the last good values.

With --once or --dry-run, the exit code is 3 if a key is missing, and 1 if the check or the
reload fails.`

type templateOptions struct {
	check, reload, datacenter string
	report, cacheFile         string
	access                    accessFlags
	delimiters                render.Delimiters
	once, dryRun              bool
	wait, maxWait, runTimeout time.Duration
	randomDelay               time.Duration
}

// NewTemplateCommand returns the command 'concord template'.
func NewTemplateCommand(std cmdutil.Streams) *cobra.Command {
	env := cmdutil.NewEnv(std)
	var opts templateOptions
	cmd := &cobra.Command{
		Use: "template TEMPLATE [FILE]", Short: "Keep a file up to date with a template of keys and services",
		Long: templateHelp, Args: cobra.RangeArgs(1, 2),
		Example: "  concord template nginx.conf.tmpl /etc/nginx/nginx.conf --check 'nginx -t -c {}' --reload 'nginx -s reload'\n" +
			"  concord template app.conf.tmpl app.conf --once --mode 0640 --owner root:app\n  concord template app.conf.tmpl --dry-run",
		Annotations: cmdutil.Properties(cmdutil.LongRunningWithout("once", "dry-run"), cmdutil.SingleValue("check", "reload", "cache")),
	}
	flags := cmd.Flags()
	flags.StringVar(&opts.check, "check", "", "shell command that must accept the new file; {} stands for its path")
	flags.StringVar(&opts.reload, "reload", "", "shell command to run after FILE was replaced")
	flags.StringVar(&opts.cacheFile, "cache", "", cacheUsage)
	flags.StringVar(&opts.report, "report", "", reportUsage)
	flags.StringVar(&opts.datacenter, "datacenter", "", "name that means this cluster in the template, as dc1 in \"app/port@dc1\"")
	flags.StringVar(&opts.delimiters.Left, "left-delimiter", "{{", "text that starts an action of the template")
	flags.StringVar(&opts.delimiters.Right, "right-delimiter", "}}", "text that ends an action of the template")
	opts.access.addFlags(flags, "FILE", "those of the existing file, or 0644")
	flags.BoolVar(&opts.once, "once", false, "render the template once, and exit")
	flags.BoolVar(&opts.dryRun, "dry-run", false, "print the output once and run --check, but do not change FILE or run --reload")
	flags.Var(duration.Flag(&opts.wait, 100*time.Millisecond), "wait",
		"after a change, wait until there was no further change for this time")
	flags.Var(duration.Flag(&opts.maxWait, 2*time.Second), "max-wait", "wait at most this time while changes continue, but at least --wait")
	flags.Var(duration.Flag(&opts.randomDelay, 0), "random-delay",
		"after --wait, wait for a random time up to this limit, so that many machines do not run --reload at once")
	flags.Var(duration.Flag(&opts.runTimeout, 30*time.Second), "command-timeout", "time limit of --check and --reload; 0 means no limit")
	env.AddConnectionFlags(cmd)
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if err := cmdutil.CheckNotEmpty("TEMPLATE or FILE", args); err != nil {
			return err
		}
		r, err := newRenderer(env, &opts, args[0], strings.Join(args[1:], ""))
		if err != nil {
			return err
		}
		if !opts.dryRun {
			if err := r.claim(); err != nil {
				return usererr.Usage(err, "Specify another FILE, or stop the other command.")
			}
		}
		defer r.reserved.Release()
		err = env.WithClient(cmd.Context(), r.run)
		if cmdutil.ReceivedSignal() == syscall.SIGHUP {
			fmt.Fprintln(env.Err, "note: SIGHUP ends this command, so the file is no longer updated; to load a new template, start it again")
		}
		return err
	}
	return cmd
}

// renderer keeps one file equal to the output of a template.
type renderer struct {
	usesCached func(*keymirror.Snapshot) // nil with --once

	*templateOptions
	env      *cmdutil.Env
	template *render.Template
	text     []byte // of the template
	source   string // describes all inputs of the file
	reserved keyfiles.FileClaim
	file     atomicfile.Output   // without a path for --dry-run without FILE
	cache    *lastgood.Cache     // nil without --cache
	started  bool                // an update of the file has succeeded in this process
	accepted []byte              // the last output that has passed the check
	unsaved  *keymirror.Snapshot // the source of accepted, until the reload has succeeded
	rendered bool
	replaced bool     // this process has replaced the file since the last successful reload
	warned   []string // the warnings of the last output
}

func newRenderer(env *cmdutil.Env, o *templateOptions, source, file string) (*renderer, error) {
	switch {
	case file == "" && !o.dryRun:
		return nil, usererr.Usage(errors.New("missing argument FILE"), "To print the output, specify --dry-run.")
	case o.report != "" && (o.once || o.dryRun):
		return nil, usererr.Usagef("--report cannot be combined with --once or --dry-run")
	case file == "-":
		return nil, usererr.Usage(errors.New("FILE cannot be standard output"), "To print the output, specify --dry-run.")
	case o.wait < 0 || o.maxWait < 0 || o.runTimeout < 0:
		return nil, usererr.Usagef("invalid duration: --wait, --max-wait and --command-timeout must not be negative")
	case o.randomDelay < 0:
		return nil, usererr.Usagef("invalid duration: --random-delay must not be negative")
	case o.check != "" && !strings.Contains(o.check, "{}"):
		return nil, usererr.Usage(errors.New("--check does not contain {}, so it would check the old file"),
			"Write {} for the path of the new file, for example --check 'nginx -t -c {}'.")
	}
	access, err := o.access.parse()
	if err != nil {
		return nil, err
	}
	r := &renderer{templateOptions: o, env: env, file: atomicfile.Output{Path: file, Access: access}}
	if file != "" {
		_, existing, err := r.file.Target()
		if err != nil {
			return nil, usererr.Usage(err, "FILE must be a file in an existing directory. To print the output, specify --dry-run.")
		}
		if info, err := os.Stat(source); err == nil && existing != nil && os.SameFile(info, existing) {
			return nil, usererr.Usagef("TEMPLATE and FILE are the same file; nothing was done")
		}
		if strings.HasSuffix(file, ".tmpl") || strings.HasSuffix(file, ".ctmpl") { // swapped arguments, or the pattern *.tmpl
			return nil, usererr.Usage(fmt.Errorf("FILE %s has the name of a template; nothing was done", file),
				"The first argument is the template, and the second is the file that the command replaces.")
		}
	}
	data, err := readFile(source, render.MaxTemplateBytes)
	if err != nil {
		return nil, fmt.Errorf("read the template: %w", err)
	}
	if textfile.Decode(data) == "" {
		return nil, usererr.Usage(fmt.Errorf("the template %s is empty; nothing was done", source), `For an empty file, write {{ "" }}.`)
	}
	r.text = data
	if r.template, err = render.Parse(source, data, o.delimiters); err != nil {
		if confd, _ := regexp.Match(`\b(getvs?|gets|getenv|lsdir) +["($]`, data); confd {
			return nil, usererr.Usage(err, "Replace the functions of confd: getv by key or keyOrDefault, gets and getvs by ls, lsdir by tree, "+
				"exists by keyExists, getenv by env, and json by parseJSON.")
		}
		return nil, usererr.Usage(err, "Correct the template. 'concord manual reference/templates' lists the functions.")
	}
	if r.template.ChangedLineEnds {
		fmt.Fprintf(env.Err, "note: the lines of %s end with CRLF or CR, but those of the output end with LF; "+
			"for CRLF, end a line with {{ \"\\r\" }}\n", source)
	}
	// The placeholder {} for the file name works only in --check. It is not replaced in --reload,
	// where {} could be JSON, as in "curl -d {}".
	if strings.Contains(o.reload, "{}") {
		fmt.Fprintln(env.Err, "note: {} stands for the file only in --check; the command of --reload receives it unchanged")
	}
	r.template.Datacenter = o.datacenter
	return r, nil
}

// render returns the output of the template, and prints the warnings that the previous output did
// not have.
func (r *renderer) render(ctx context.Context, snapshot *keymirror.Snapshot) ([]byte, error) {
	text, err := r.template.Render(ctx, snapshot)
	for _, warning := range r.template.Warnings() {
		if !slices.Contains(r.warned, warning) {
			fmt.Fprintf(r.env.Err, "warning: %s\n", output.ReplaceUnprintable(warning))
		}
	}
	if err == nil && snapshot.Revision() == 0 && !r.template.UsesDNS() && !r.rendered {
		fmt.Fprintf(r.env.Err, "note: the template reads no keys and no services; if its actions do not start with %s, "+
			"specify --left-delimiter and --right-delimiter\n", r.delimiters.Left)
	}
	r.warned, r.rendered = r.template.Warnings(), true
	return text, err
}

func (r *renderer) run(ctx context.Context, s *client.Client) error {
	if r.dryRun {
		output, err := r.render(ctx, keymirror.NewSnapshot(s))
		if err != nil {
			return err
		}
		return r.preview(ctx, output)
	}
	path, err := filepath.Abs(r.file.Path)
	if err != nil {
		return err
	}
	if r.cache, err = openCache(r.env, s, r.cacheFile, fmt.Sprintf("the file %q", path), path); err != nil {
		return err
	}
	defer r.cache.Close()
	if !r.once {
		return r.follow(ctx, s)
	}
	_, err = r.update(ctx, func(use func(*keymirror.Snapshot) error) error {
		snapshot := keymirror.NewSnapshot(s)
		return r.cache.Review(snapshot, use(snapshot))
	})
	if err != nil {
		return err
	}
	return r.reloadAndSave(ctx)
}

// update renders the template with keys from the cluster, and writes the output file.
func (r *renderer) update(ctx context.Context, read func(use func(*keymirror.Snapshot) error) error) (rejected bool, err error) {
	defer r.awaitTurn(ctx)()
	if !r.started && ctx.Err() == nil { // after the end of ctx, another process can have the turn
		r.removeLeftovers()
	}
	// If the update fails, fall back to the cached keys. This is allowed only at startup, until the
	// first update has succeeded.
	fallback := r.cache
	if r.started {
		fallback = nil
	}
	limited, cancel := fallback.Limit(ctx)
	defer cancel()
	var output []byte
	var snapshot *keymirror.Snapshot
	err = read(func(s *keymirror.Snapshot) (err error) {
		snapshot = s
		output, err = r.render(limited, s)
		return err
	})
	if err = cmp.Or(err, ctx.Err()); err == nil {
		err = r.install(ctx, output, snapshot.Revision())
		// The configuration counts as rejected if the --check command or the file write has failed.
		rejected = err != nil
	}
	if err == nil {
		r.unsaved = snapshot
	}
	err = fallback.Fallback(ctx, err, func(saved *keymirror.Snapshot) error {
		output, err := r.render(ctx, saved)
		if err != nil {
			return err
		}
		if err := r.install(ctx, output, saved.Revision()); err != nil {
			return errors.New(withoutTemporaryName(err))
		}
		if r.usesCached != nil {
			r.usesCached(saved)
		}
		return nil
	})
	r.started = r.started || err == nil
	if rejected && err != nil {
		err = fmt.Errorf("%s is not changed: %w", r.file.Path, err)
	}
	return rejected, err
}

// follow updates the file whenever the keys change, until ctx ends. It returns an error only if its
// first reads show that the credentials are wrong. After later errors it keeps trying, because an
// operator can correct the cause.
func (r *renderer) follow(ctx context.Context, s *client.Client) error {
	keys := keymirror.NewTracker(s)
	keys.Review = r.cache.Review
	defer keys.Close()
	var stopReports func()
	defer func() {
		if stopReports != nil {
			stopReports()
		}
	}()
	var failure error // of the last attempt
	loop := newLoop(ctx, r.env, s, keys, "template", r.report)
	defer loop.Reporter.Close(false)
	loop.Quiet, loop.MaxQuiet, loop.Spread = r.wait, r.maxWait, r.randomDelay
	r.usesCached = loop.AlsoReads
	loop.Update = func(ctx context.Context) (result reload.Result) {
		result, failure = r.attempt(ctx, keys)
		// After the first successful read, start the background check that warns about cluster
		// outages. Before that, each failed read reports its own error.
		if result.Keys != nil && stopReports == nil {
			if named := keymirror.NewSnapshot(s); result.Reason != "" && r.report != "" {
				r.template.ReadNamed(ctx, named)
				loop.AlsoReads(named)
			}
			stopReports = cmdutil.ReportOutages(ctx, r.env.Err, s, result.Keys.FirstKey())
		}
		return result
	}
	first := loop.Update(ctx)
	if ctx.Err() != nil {
		return nil
	} else if failure != nil && !first.Repeat && clierr.ExitCode(failure) == clierr.ExitDenied {
		return failure
	}
	loop.Record(first)
	return loop.Run(ctx)
}

// attempt updates the output file, and runs the command of --reload. err is the error of the
// update, not of the reload.
func (r *renderer) attempt(ctx context.Context, keys *keymirror.Tracker) (result reload.Result, err error) {
	result.Repeat, err = r.update(ctx, func(use func(*keymirror.Snapshot) error) error {
		err := keys.Read(ctx, func(s *keymirror.Snapshot) error {
			result.Keys = s
			return use(s)
		})
		if result.Keys.Revision() == 0 || err != nil && result.Keys.Failed() {
			result.Keys = nil
		} else if errors.Is(err, kv.ErrKeyNotFound) {
			result.Reason = render.WithPosition("a key of the template does not exist", err)
		} else if err != nil {
			result.Reason = render.WithPosition("the template cannot be rendered", err)
		}
		return err
	})
	problem := err
	switch {
	case ctx.Err() != nil && err != nil:
		return result, err
	case result.Repeat:
		result.Reason = reportedReason("the output cannot be written or checked", err)
	case err != nil:
		problem = fmt.Errorf("%s is not changed: %w", r.file.Path, err)
	}
	// Run a pending --reload command even if this update has failed. The application may not have
	// loaded the last good output file yet.
	if failure := r.reloadAndSave(ctx); failure != nil {
		problem, result.Repeat = errors.Join(problem, failure), true
		result.Reason = cmp.Or(result.Reason, reportedReason("the command of --reload has failed", failure))
	}
	if problem != nil {
		result.Problem = withoutTemporaryName(problem)
	}
	if r.template.UsesDNS() {
		result.Refresh = max(r.template.NextLookup(), 1)
	}
	return result, err
}

// withoutTemporaryName returns the message of err, with the path of a temporary file replaced by
// "the new file". Repeated failures then have the same message.
func withoutTemporaryName(err error) string {
	if path := (*fs.PathError)(nil); errors.As(err, &path) && strings.HasSuffix(path.Path, ".tmp") {
		return strings.ReplaceAll(err.Error(), path.Path, "the new file")
	}
	return err.Error()
}
