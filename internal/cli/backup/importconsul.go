package backup

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"os"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/concord-kv/concord/internal/backup/migrate"
	"github.com/concord-kv/concord/internal/cli/cmdutil"
	"github.com/concord-kv/concord/internal/cli/output"
	"github.com/concord-kv/concord/internal/input/usererr"
	"github.com/concord-kv/concord/internal/setup/certs"
	"github.com/concord-kv/concord/internal/sys/childprocess"
	"github.com/concord-kv/concord/internal/text/textfile"
	"github.com/concord-kv/concord/kv"
)

const importConsulHelp = `Copy the keys of a running Consul into a running cluster. ADDRESS is the HTTP address of an
agent; the default port is 8500, or 443 after https://. The command reads all keys at one
index, writes only those that are different, and lists the keys that exist only in Concord.
Run it again after an interruption, or to update the copy.

With --delete, the command deletes those keys, except keys with a lease, such as locks. Use a
token that can read all keys: the command refuses to delete if Consul reports omitted keys.

These are not copied: flags and sessions of keys, which the command lists, and services, ACLs
and the keys of other datacenters. Consul omits the keys that the token cannot read.

The command reads the same environment variables as the program consul: CONSUL_HTTP_TOKEN,
CONSUL_HTTP_TOKEN_FILE, CONSUL_HTTP_SSL, CONSUL_CACERT, CONSUL_CLIENT_CERT, CONSUL_CLIENT_KEY
and CONSUL_TLS_SERVER_NAME.`

// consulTimeout is the time limit for the request that reads all keys from Consul.
const consulTimeout = 5 * time.Minute

func newImportConsulCommand(std cmdutil.Streams) *cobra.Command {
	env := cmdutil.NewEnv(std)
	var opts importOptions
	cmd := &cobra.Command{
		Use: "consul ADDRESS", Short: "Copy keys from Consul", Long: importConsulHelp, Args: cobra.ExactArgs(1),
		Example:     "  concord import consul 10.0.0.1:8500\n  concord import consul https://consul.example.com:8501 --prefix app/",
		Annotations: cmdutil.Properties(cmdutil.WritesKeys, cmdutil.SingleValue("prefix")),
	}
	cmd.Flags().StringVar(&opts.prefix, "prefix", "", "copy only keys that start with this prefix")
	cmd.Flags().BoolVar(&opts.delete, "delete", false, "delete keys that Consul does not have; with --prefix, only keys with this prefix")
	return env.Command(cmd, cmdutil.ResultFormats, func(ctx context.Context, args []string) error {
		if err := cmdutil.CheckKey("value of --prefix", opts.prefix); err != nil {
			return err
		}
		// Reject a leading slash if --delete is set, because the wrong keys could be deleted. The
		// slash may be an accident: "$APP/web/" becomes "/web/" if APP is unset.
		if prefix, slash := strings.CutPrefix(opts.prefix, "/"); slash && opts.delete {
			return usererr.Usage(fmt.Errorf("--prefix is %q, but the keys of Consul do not start with /; nothing was done", opts.prefix),
				"Check that the variable in the command is set, or omit the slash. To use --delete for all keys, omit --prefix.")
		} else if slash { // the program consul also removes a leading slash
			fmt.Fprintf(env.Err, "note: the keys of Consul do not start with /, so the command uses --prefix %q\n", prefix)
			opts.prefix = prefix
		}
		source, err := readConsul(ctx, args[0], opts.prefix)
		if err != nil {
			return err
		}
		if opts.delete && source.Filtered {
			return usererr.WithHint(kv.Errorf(kv.PermissionDenied, "--delete would delete the copies of keys that the token cannot read in Consul"),
				"Nothing was written. Set CONSUL_HTTP_TOKEN to a token that can read all keys, or use a longer --prefix.")
		}
		return env.WithStore(ctx, func(ctx context.Context, target kv.Store) error {
			only := onlyInConcord{kept: []string{}, deleted: []string{}}
			count, _ := opts.countKeys(ctx, source) // the keys are in memory
			progress := output.NewProgress(env.Err, "import", "keys", count)
			c := migrate.New(migrate.Plan{
				From: source, To: target, Prefix: []byte(opts.prefix), Delete: opts.delete, KeepLeased: true, OnExtra: only.add, Progress: progress,
			})
			err := c.Run(ctx)
			progress.End()
			if err == nil {
				_, err = c.Finish(ctx)
			}
			if err != nil {
				return fmt.Errorf("import: %w", err)
			}
			return printConsulImport(&env.Printer, source, c.Summary(), only)
		})
	})
}

// onlyInConcord contains the keys that exist in Concord but not in the source, divided into those
// that the import keeps and those that it deletes.
type onlyInConcord struct{ kept, deleted []string }

func (o *onlyInConcord) add(key []byte, deleted bool) {
	if deleted {
		o.deleted = append(o.deleted, string(key))
	} else {
		o.kept = append(o.kept, string(key))
	}
}

func readConsul(ctx context.Context, address, prefix string) (*migrate.Consul, error) {
	for _, name := range []string{"CONSUL_NAMESPACE", "CONSUL_PARTITION"} {
		if value := os.Getenv(name); value != "" && value != "default" {
			return nil, usererr.Usage(fmt.Errorf("%s is %q, but the command cannot select a namespace or a partition", name, value),
				"Unset the variable, or use 'consul kv export' and 'concord load'. Nothing was written.")
		}
	}
	r := migrate.ConsulRequest{Prefix: prefix}
	var err error
	if r.Address, err = consulURL(address); err != nil {
		return nil, err
	}
	if r.Token, err = consulToken(); err != nil {
		return nil, err
	}
	transport := &http.Transport{DialContext: (&net.Dialer{Timeout: 10 * time.Second}).DialContext, DisableKeepAlives: true}
	if transport.TLSClientConfig, err = consulTLS(); err != nil {
		return nil, err
	}
	r.Transport = transport
	ctx, cancel := context.WithTimeout(ctx, consulTimeout)
	defer cancel()
	source, err := migrate.ReadConsul(ctx, r)
	if err == nil {
		if n, _ := source.Count(ctx, []byte{0}, []byte{0}); n == 0 {
			err = kv.Errorf(kv.NotFound, "it has no keys that start with %q, or the token cannot read them", prefix)
		}
	}
	if err != nil {
		return nil, usererr.WithHint(fmt.Errorf("read Consul at %s: %w", r.Address.Redacted(), err),
			"Nothing was written. Check ADDRESS, and the variables CONSUL_HTTP_TOKEN and CONSUL_CACERT.")
	}
	return source, nil
}

func consulURL(address string) (*url.URL, error) {
	secure, err := strconv.ParseBool(cmp.Or(os.Getenv("CONSUL_HTTP_SSL"), "false"))
	if err != nil {
		return nil, usererr.Usagef("invalid value %q for CONSUL_HTTP_SSL: must be true or false", os.Getenv("CONSUL_HTTP_SSL"))
	}
	u, ok := migrate.ConsulURL(address, secure)
	if !ok {
		return nil, usererr.Usage(errors.New("invalid argument ADDRESS"), "Specify HOST:PORT, http://HOST:PORT or https://HOST:PORT.")
	}
	return u, nil
}

func consulToken() (string, error) {
	path := os.Getenv("CONSUL_HTTP_TOKEN_FILE")
	if path == "" {
		return strings.TrimSpace(os.Getenv("CONSUL_HTTP_TOKEN")), nil
	}
	in, closeFile, err := childprocess.OpenInput(path)
	if err != nil {
		return "", fmt.Errorf("CONSUL_HTTP_TOKEN_FILE: %w", err)
	}
	defer closeFile()
	token, err := textfile.FirstLine(in, textfile.Content)
	return cmp.Or(token, strings.TrimSpace(os.Getenv("CONSUL_HTTP_TOKEN"))), err
}

func consulTLS() (*tls.Config, error) {
	config := &tls.Config{}
	files := certs.Files{CA: os.Getenv("CONSUL_CACERT"), Cert: os.Getenv("CONSUL_CLIENT_CERT"), Key: os.Getenv("CONSUL_CLIENT_KEY")}
	if (files.Cert == "") != (files.Key == "") {
		return nil, usererr.Usagef("CONSUL_CLIENT_CERT and CONSUL_CLIENT_KEY must be set together")
	}
	if files.CA+files.Cert != "" {
		source, err := certs.Open(files, nil)
		if err != nil {
			return nil, err
		}
		config = source.Client().Clone()
	}
	config.ServerName, config.NextProtos = os.Getenv("CONSUL_TLS_SERVER_NAME"), nil
	return config, nil
}

func printConsulImport(printer *cmdutil.Printer, source *migrate.Consul, s migrate.Summary, only onlyInConcord) error {
	if source.Filtered {
		fmt.Fprintln(printer.Err, "warning: Consul has omitted keys that the token cannot read")
	}
	if printer.Format == "json" {
		return output.PrintJSON(printer.Out, map[string]any{
			"index": int64(s.Revision), "keys": s.Keys, "written": s.Written, "unchanged": s.Unchanged, "filtered": source.Filtered,
			"without_flags": append([]string{}, source.Flagged...), "without_session": append([]string{}, source.Locked...),
			"reserved": append([]string{}, source.Reserved...),
			"deleted":  s.Deleted, "extra": s.Extra, "deleted_keys": only.deleted, "extra_keys": only.kept,
		})
	}
	var b strings.Builder
	fmt.Fprintf(&b, "source     index %d\nkeys       %d: %d written, %d unchanged\n", s.Revision, s.Keys, s.Written, s.Unchanged)
	list := func(text string, keys []string) {
		listKeys(&b, fmt.Sprintf(text+":", output.Count(len(keys), "key")), keys)
	}
	list("deleted    %s that Consul does not have", only.deleted)
	list("extra      %s only in Concord; --delete deletes those without a lease", only.kept)
	list("not copied the flags of %s", source.Flagged)
	list("not copied the sessions of %s, now permanent and not locked", source.Locked)
	list("not copied %s with the prefix "+kv.ReservedPrefix, source.Reserved)
	b.WriteString("not copied services, ACLs, other datacenters\n")
	printEqual(&b, s.Extra, nil)
	_, err := io.WriteString(printer.Out, b.String())
	return err
}
