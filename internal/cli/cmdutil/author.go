package cmdutil

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"os/user"
	"strings"
	"time"

	"github.com/spf13/pflag"

	"github.com/concord-kv/concord/internal/cli/output"
	"github.com/concord-kv/concord/internal/sys/envvar"
	"github.com/concord-kv/concord/internal/text/quote"
	"github.com/concord-kv/concord/kv"
)

// authorName returns the name that the client sends as the author of its changes: the value of
// [envvar.Author], or else USER@HOST.
func authorName() string {
	if name := os.Getenv(envvar.Author); name != "" {
		return name
	}
	name := cmp.Or(os.Getenv("SUDO_USER"), os.Getenv("USER"), os.Getenv("USERNAME"))
	if name == "" {
		name = fmt.Sprint("uid", os.Getuid())
		if u, err := user.Current(); err == nil {
			name = u.Username
		}
	}
	host, _ := os.Hostname() // a name without a host is still useful
	return strings.TrimSuffix(name+"@"+host, "@")
}

// CommandLine returns a concord command line with args, which a hint can suggest to the user. It
// contains the connection flags of the running command, except for secrets.
func (env *Env) CommandLine(args ...string) string {
	if env.command != nil {
		env.command.Flags().Visit(func(f *pflag.Flag) {
			if !IsConnectionFlag(f) || f.Name == "timeout" {
				return
			}
			switch value := f.Value.String(); {
			case f.Name == "token":
				args = append(args, "--token", "TOKEN")
			case f.Name == "user":
				name, _, _ := strings.Cut(value, ":")
				args = append(args, "--user", name)
			case f.NoOptDefVal != "":
				args = append(args, "--"+f.Name+"="+value)
			default:
				args = append(args, "--"+f.Name, value)
			}
		})
	}
	line := "concord"
	for _, arg := range args {
		line += " " + quoteArgument(arg)
	}
	return line
}

// quoteArgument is like ShellQuote, but writes unprintable bytes as escapes, which bash and zsh
// accept.
func quoteArgument(arg string) string {
	if output.ReplaceUnprintable(arg) == arg && strings.ToValidUTF8(arg, "") == arg {
		return quote.Shell(arg)
	}
	var b strings.Builder
	for _, c := range []byte(arg) {
		if c < ' ' || c > '~' || c == '\'' || c == '\\' {
			fmt.Fprintf(&b, `\x%02x`, c)
		} else {
			b.WriteByte(c)
		}
	}
	return "$'" + b.String() + "'"
}

// hintTimeout is the time limit for a request whose result is needed only to print a hint.
const hintTimeout = 2 * time.Second

// historyStatus returns the status of the cluster's change history, for use in a hint to the user.
// It returns the zero value if s does not support a history or does not respond.
func historyStatus(ctx context.Context, s kv.KV) kv.HistoryStatus {
	h, ok := s.(kv.History)
	if !ok {
		return kv.HistoryStatus{}
	}
	ctx, cancel := context.WithTimeout(ctx, hintTimeout)
	defer cancel()
	status, err := h.HistoryStatus(ctx)
	if err != nil {
		return kv.HistoryStatus{}
	}
	return status
}

// HintUndo prints the command that reverts a revision, if standard error is a terminal and the
// history is on.
func (env *Env) HintUndo(ctx context.Context, s kv.KV, rev kv.Revision) {
	if !output.IsTerminal(env.Err) {
		return
	}
	if status := historyStatus(ctx, s); status.Enabled {
		except := ""
		if len(status.Exclude) > 0 {
			except = ", except for keys whose values are not recorded"
		}
		fmt.Fprintf(env.Err, "To revert this change%s, run: %s\n", except, env.CommandLine("undo", fmt.Sprint(rev)))
	}
}

// HintPurge prints a hint that old values remain on disk after a compaction, and that 'concord
// purge' removes them. It prints nothing if the cluster's change history is disabled.
func (env *Env) HintPurge(ctx context.Context, s kv.KV) {
	if historyStatus(ctx, s).Enabled {
		fmt.Fprintln(env.Err, "The journal on disk keeps the old values. To remove those of a key, run 'concord purge KEY'.")
	}
}
