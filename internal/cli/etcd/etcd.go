// Package etcd contains the command that runs a member with the flags of etcd.
package etcd

import (
	"cmp"
	"errors"
	"flag"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/concord-kv/concord"
	"github.com/concord-kv/concord/internal/cli/cmdutil"
	"github.com/concord-kv/concord/internal/config/configfile"
	"github.com/concord-kv/concord/internal/daemon"
	"github.com/concord-kv/concord/internal/input/usererr"
)

// etcdVersion is the version of etcd whose flags are supported.
const etcdVersion = "3.7.5"

// CommandArgs returns args without the executable's name. If that name is etcd, the result starts
// with "etcd", so that the subcommand 'concord etcd' runs.
func CommandArgs(args []string) []string {
	if len(args) > 0 && filepath.Base(args[0]) == "etcd" {
		return append([]string{"etcd"}, args[1:]...)
	}
	return args[min(1, len(args)):]
}

// NewEtcdCommand returns the command 'concord etcd'.
func NewEtcdCommand(std cmdutil.Streams) *cobra.Command {
	cmd := &cobra.Command{
		Use: "etcd [flags of etcd]", Short: "Run one member with the flags of etcd",
		Long: "Run one member with the flags, the environment variables (ETCD_NAME …) or the settings\n" +
			"file of etcd " + etcdVersion + ", and with the defaults of etcd. If the file name of this program is\n" +
			"etcd, it runs this command. 'concord etcd --help' lists the flags.",
		DisableFlagParsing: true,
		Annotations:        cmdutil.Properties(cmdutil.RunsMembers),
	}
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		values, notes, err := parseEtcd(std, args, os.Environ())
		if err != nil {
			usable, cause := usableValues(args, err)
			usable.reportFailedStart(cmd.Context(), nil, cause)
		}
		if values == nil {
			return err
		}
		return runEtcd(cmd.Context(), std, values, notes, func() (etcdValues, error) {
			current, _, err := parseEtcd(std, args, os.Environ())
			return current, err
		})
	}
	return cmd
}

// startupWarning is a warning that runEtcd logs as soon as the logger is configured.
type startupWarning struct {
	text string
	args []any
}

// parseEtcd returns the values of all flags. As in etcd, a settings file replaces the command line
// and the environment. The values are nil after an error, --help or --version.
func parseEtcd(std cmdutil.Streams, args, environ []string) (etcdValues, []startupWarning, error) {
	values := newEtcdValues()
	fs := flag.NewFlagSet("etcd", flag.ContinueOnError)
	fs.SetOutput(io.Discard)
	values.addTo(fs)
	version := fs.Bool("version", false, "print the version and exit")
	err := fs.Parse(args)
	switch {
	case errors.Is(err, flag.ErrHelp):
		return nil, nil, printEtcdHelp(std.Out)
	case err != nil:
		return nil, nil, usererr.Usage(err, "'concord etcd --help' lists the flags.")
	case fs.NArg() > 0:
		return nil, nil, usererr.Usagef("%q is not a valid flag", fs.Arg(0))
	case *version:
		_, err := fmt.Fprintf(std.Out, "etcd Version: %s\nConcord Version: %s\nGo Version: %s\nGo OS/Arch: %s/%s\n",
			etcdVersion, concord.Version, runtime.Version(), runtime.GOOS, runtime.GOARCH)
		return nil, nil, err
	}
	env := map[string]string{}
	for _, pair := range environ {
		if name, value, _ := strings.Cut(pair, "="); strings.HasPrefix(name, "ETCD_") && value != "" {
			env[name] = value
		}
	}
	var notes []startupWarning
	if path := cmp.Or(values.text("config-file"), env[etcdEnv("config-file")]); path != "" {
		values = newEtcdValues()
		notes, err = values.readFile(path)
		notes = append(notes, startupWarning{"using the settings file; flags and environment variables are ignored", []any{"path", path}})
	} else {
		notes, err = values.readEnv(env)
	}
	if err == nil {
		var more []startupWarning
		more, err = values.complete()
		notes = append(notes, more...)
	}
	if err != nil {
		return nil, nil, err
	}
	return values, notes, nil
}

func etcdEnv(flag string) string {
	return "ETCD_" + strings.ToUpper(strings.ReplaceAll(flag, "-", "_"))
}

func (v etcdValues) readEnv(env map[string]string) (notes []startupWarning, err error) {
	known := map[string]bool{}
	for _, name := range v.commandLine() {
		variable, value := etcdEnv(name), v[name]
		known[variable] = true
		text := env[variable]
		switch {
		case text == "":
		case value.isSet:
			notes = append(notes, startupWarning{"ignoring environment variable because the flag is set", []any{"variable", variable}})
		default:
			if err := daemon.CheckLiteral(text, variable); err != nil && name == "data-dir" { // other values are as in etcd
				return nil, err
			}
			if err := value.Set(text); err != nil {
				return nil, usererr.Usagef("invalid value %q for %s: %w", text, variable, err)
			}
		}
	}
	for variable := range env {
		if !known[variable] {
			notes = append(notes, startupWarning{"ignoring unknown environment variable", []any{"variable", variable}})
		}
	}
	return notes, nil
}

// etcdFileSections maps each section of etcd's settings file to the prefix of its flag names.
var etcdFileSections = map[string]string{"client-transport-security": "", "peer-transport-security": "peer-", "socket-options": "socket-"}

// sectionKeys translates nested settings of etcd's settings file to flag names. The caller adds the
// prefix for the enclosing section, as in "peer-" + "cert-allowed-cn".
var sectionKeys = map[string]string{
	"allowed-cn": "cert-allowed-cn", "allowed-hostname": "cert-allowed-hostname",
	"skip-client-san-verification": "skip-client-san-verification",
	"reuse-port":                   "reuse-port", "reuse-address": "reuse-address",
}

// readFile reads etcd's YAML settings file, which contains flag names and sections for TLS.
func (v etcdValues) readFile(path string) (notes []startupWarning, err error) {
	settings, err := configfile.ReadSettings(path)
	if errors.As(err, new(*fs.PathError)) {
		return nil, fmt.Errorf("read settings file: %w", err)
	} else if err != nil {
		return nil, usererr.Usagef("read settings file %s: %w", path, err)
	}
	for _, setting := range settings {
		prefix, isSection := etcdFileSections[setting.Name]
		section, isMap := setting.Section()
		if !isSection {
			section = nil
			notes, err = v.setKey(notes, setting.Name, setting)
		} else if !isMap {
			err = fmt.Errorf("invalid %s", setting.Name)
		}
		for _, value := range section {
			name := prefix + cmp.Or(sectionKeys[value.Name], value.Name)
			if prefix == "" && sectionKeys[value.Name] != "" {
				name = "client-" + name
			}
			if notes, err = v.setKey(notes, name, value); err != nil {
				break
			}
		}
		if err != nil {
			return nil, usererr.Usagef("settings file %s: %w", path, err)
		}
	}
	return notes, nil
}

// setKey sets the flag called name to a value from the settings file. Durations in the file
// are in nanoseconds.
func (v etcdValues) setKey(notes []startupWarning, name string, value configfile.Setting) ([]startupWarning, error) {
	f := v[name]
	if f == nil || name == "config-file" {
		return append(notes, startupWarning{"ignoring unknown setting in the settings file", []any{"setting", name}}), nil
	}
	text, err := value.Text()
	if err != nil {
		return nil, fmt.Errorf("%s: %w", name, err)
	}
	if n, err := strconv.ParseInt(text, 10, 64); err == nil && f.kind == durationFlag {
		text = time.Duration(n).String()
	}
	if text == "" && (f.kind != textFlag || value.IsNull()) { // the same as a missing key
		return notes, nil
	}
	if err := f.Set(text); err != nil {
		return nil, fmt.Errorf("%s: %w", name, err)
	}
	return notes, nil
}

// complete sets the defaults that depend on other settings, and validates the settings. It returns
// a warning for each ignored flag.
func (v etcdValues) complete() (notes []startupWarning, err error) {
	for _, f := range slices.Concat(etcdFlags, removedEtcdFlags) {
		value := v[f.name]
		switch {
		case !value.isSet || value.value == "":
		case f.rejected != "" && value.value != f.def:
			return nil, usererr.Usagef("--%s is not supported: %s", f.name, f.rejected)
		case f.ignored != "" && value.value != f.def:
			notes = append(notes, startupWarning{"flag has no effect", []any{"flag", f.name, "reason", f.ignored}})
		}
	}
	if v.text("data-dir") == "" {
		v["data-dir"].value = v.text("name") + ".etcd"
	}
	if !v.isSet("initial-cluster") {
		var members []string
		for _, u := range v.urls("initial-advertise-peer-urls") {
			members = append(members, v.text("name")+"="+u.String())
		}
		v["initial-cluster"].value = strings.Join(members, ",")
	}
	return notes, v.checkEtcd()
}

// checkEtcd returns the same errors as etcd for invalid settings.
func (v etcdValues) checkEtcd() error {
	heartbeat, election := v.number("heartbeat-interval"), v.number("election-timeout")
	traced, rate := v.enabled("enable-distributed-tracing"), v.number("distributed-tracing-sampling-rate")
	lowest, highest := tlsVersions[v.text("tls-min-version")], tlsVersions[v.text("tls-max-version")]
	for _, bad := range []struct {
		is   bool
		text string
	}{
		{
			v.isSet("listen-client-urls") && !v.isSet("advertise-client-urls"),
			"--advertise-client-urls is required when --listen-client-urls is set explicitly",
		},
		{
			!slices.Contains([]string{"new", "existing"}, v.text("initial-cluster-state")),
			fmt.Sprintf("unexpected clusterState %q", v.text("initial-cluster-state")),
		},
		{heartbeat <= 0, fmt.Sprintf("--heartbeat-interval must be >0 (set to %dms)", heartbeat)},
		{election <= 0, fmt.Sprintf("--election-timeout must be >0 (set to %dms)", election)},
		{5*heartbeat > election, fmt.Sprintf("--election-timeout[%vms] should be at least as 5 times as --heartbeat-interval[%vms]",
			election, heartbeat)},
		{election > 50_000, fmt.Sprintf("--election-timeout[%vms] is too long, and should be set less than 50000ms", election)},
		{
			!slices.Contains([]string{"periodic", "revision"}, v.text("auto-compaction-mode")),
			fmt.Sprintf("unknown auto-compaction-mode %q", v.text("auto-compaction-mode")),
		},
		{
			lowest == 0 && v.text("tls-min-version") != "",
			fmt.Sprintf("unexpected TLS version %q (must be one of: TLS1.2, TLS1.3)", v.text("tls-min-version")),
		},
		{
			highest == 0 && v.text("tls-max-version") != "",
			fmt.Sprintf("unexpected TLS version %q (must be one of: TLS1.2, TLS1.3)", v.text("tls-max-version")),
		},
		{highest != 0 && lowest > highest, fmt.Sprintf("min version (%s) is greater than max version (%s)",
			v.text("tls-min-version"), v.text("tls-max-version"))},
		{
			v.text("tls-min-version") == "TLS1.3" && len(v.list("cipher-suites")) > 0,
			"cipher suites cannot be configured when only TLS1.3 is enabled",
		},
		{v.number("max-txn-ops") <= 0 || v.number("max-request-bytes") <= 0, "--max-txn-ops and --max-request-bytes must be >0"},
		{traced && rate < 0, "distributed tracing configurition is not valid: (tracing sampling rate must be positive)"},
		{traced && rate > perMillion, fmt.Sprintf("distributed tracing configurition is not valid: (tracing sampling rate must be less than %d)",
			perMillion)},
	} {
		if bad.is {
			return usererr.Usagef("%s", bad.text)
		}
	}
	_, err := v.compaction()
	return err
}

func printEtcdHelp(out io.Writer) error {
	var b strings.Builder
	b.WriteString("Usage:\n\n  etcd [flags]\n    Start a member.\n\n  etcd --version\n    Show the version.\n\n" +
		"  etcd --config-file FILE\n    Start a member with the settings in a file.\n\nFlags:\n")
	for _, f := range slices.Concat(etcdFlags, ownFlags) {
		fmt.Fprintf(&b, "  --%s '%s'\n    %s\n", f.name, f.def, f.helpText())
	}
	b.WriteString("\n" + cmdutil.ExitCodesReference)
	_, err := io.WriteString(out, b.String())
	return err
}
