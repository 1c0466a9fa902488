package pod

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"time"

	"github.com/spf13/cobra"

	"github.com/concord-kv/concord/internal/cli/clierr"
	"github.com/concord-kv/concord/internal/cli/cmdutil"
	"github.com/concord-kv/concord/internal/cli/flagvalue"
	"github.com/concord-kv/concord/internal/keys/retry"
	"github.com/concord-kv/concord/internal/setup"
	"github.com/concord-kv/concord/internal/sys/atomicfile"
	"github.com/concord-kv/concord/internal/text/textfile"
	"github.com/concord-kv/concord/kv"
)

// The files of a secret with replaced keys: their version, and the hashes of the earlier root tokens.
const versionName, formerName = "version", "former-tokens"

type keysOptions struct {
	dir                                    string
	secret, previous, tls, public, service string
	version                                int
	formed                                 bool
}

func newKeysCommand(std cmdutil.Streams) *cobra.Command {
	var o keysOptions
	cmd := &cobra.Command{
		Use: "keys CLUSTER", Short: "Create missing credentials; the chart and the Compose file use this command", Args: cobra.ExactArgs(1),
		Annotations: cmdutil.Properties(cmdutil.SingleValue("dir")),
		Long:        "Create the credentials of a cluster as secrets of Kubernetes, or in a directory. Existing ones never change.",
		Example:     "  concord pod keys concord --secret-name concord --tls-name concord-tls\n  concord pod keys demo --dir keys",
	}
	flags := cmd.Flags()
	flags.StringVar(&o.dir, "dir", "", "directory for all files, instead of secrets")
	flags.StringVar(&o.secret, "secret-name", "", "secret for the cluster secret and the root token")
	flags.StringVar(&o.tls, "tls-name", "", "secret for the certificate authority")
	flags.StringVar(&o.public, "ca-name", "", "config map that receives the certificate of the authority, for clients")
	flags.StringVar(&o.previous, "previous-name", "", "secret whose root token the members revoke")
	flags.StringVar(&o.service, "address", "", "wait until this service accepts connections, and then create the config map CLUSTER-formed")
	flags.BoolVar(&o.formed, "formed", false, "create the config map CLUSTER-formed at once")
	flags.IntVar(&o.version, "keys-version", 1, "number of these keys; a pod never returns to a lower one")
	flagvalue.OnZero(flags, flagvalue.Reject, "keys-version")
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		keys, err := setup.NewKeys(args[0], o.version)
		if err != nil {
			return err
		}
		secret := map[string][]byte{"secret": []byte(keys.Secrets + "\n"), "root.token": []byte(kv.NewSecretToken() + "\n")}
		tls := map[string][]byte{"ca.crt": []byte(keys.Authorities), "ca.pem": []byte(keys.Authorities), "ca.key": []byte(keys.AuthorityKey)}
		if o.dir != "" {
			maps.Copy(secret, tls)
			return createDirectory(o.dir, secret)
		}
		api, err := newAPI(std.Err)
		if err != nil {
			return err
		}
		err = cmp.Or(o.createSecret(cmd.Context(), api, secret), o.createAuthority(cmd.Context(), api, tls))
		if err != nil || o.service == "" && !o.formed {
			return err
		}
		return o.recordFormation(cmd.Context(), api, args[0])
	}
	return cmd
}

func createDirectory(dir string, files map[string][]byte) error {
	if exists(filepath.Join(dir, "secret")) {
		return nil
	}
	err := os.MkdirAll(dir, 0o700)
	for _, name := range slices.Sorted(maps.Keys(files)) { // secret is the last one
		if err == nil {
			err = atomicfile.ReplaceSecret(filepath.Join(dir, name), files[name])
		}
	}
	return err
}

func (o *keysOptions) createSecret(ctx context.Context, api *kubeAPI, files map[string][]byte) error {
	if o.secret == "" {
		return nil
	}
	if o.previous != "" {
		var old object[[]byte]
		if api.call(ctx, http.MethodGet, "secrets/"+o.secret, nil, nil) == nil {
			return nil
		} else if err := api.call(ctx, http.MethodGet, "secrets/"+o.previous, nil, &old); err != nil {
			return clierr.WithHint(err, "The new keys need the previous secret, to revoke its token. Raise keys.version by exactly 1.")
		}
		id, _ := kv.ParseSecretToken(cmp.Or(textfile.Lines(old.Data["root.token"])...)) // no member has accepted an invalid token
		files[formerName], files[versionName] = fmt.Appendf(old.Data[formerName], "%x\n", id[:]), fmt.Appendln(nil, o.version)
	}
	return api.create(ctx, "secrets", o.secret, named(o.secret, files))
}

func (o *keysOptions) createAuthority(ctx context.Context, api *kubeAPI, files map[string][]byte) error {
	if o.tls == "" {
		return nil
	}
	var stored object[[]byte]
	err := cmp.Or(api.create(ctx, "secrets", o.tls, named(o.tls, files)), api.call(ctx, http.MethodGet, "secrets/"+o.tls, nil, &stored))
	if err != nil || o.public == "" {
		return err
	}
	var old object[string]
	public := named(o.public, map[string]string{"ca.crt": string(stored.Data["ca.crt"]), versionName: fmt.Sprint(o.version)})
	err = cmp.Or(api.create(ctx, "configmaps", o.public, public), api.call(ctx, http.MethodGet, "configmaps/"+o.public, nil, &old))
	if version, _ := strconv.Atoi(old.Data[versionName]); err != nil || version > o.version || maps.Equal(old.Data, public.Data) {
		return err
	}
	old.Data = public.Data
	return api.call(ctx, http.MethodPut, "configmaps/"+o.public, old, nil)
}

// formedVariable forbids a new cluster of one pod, which cannot see whether pods that were scaled away have the data.
const formedVariable = "POD_CLUSTER_FORMED"

// recordFormation creates a config map that outlives the release, as the volumes and the secrets do.
func (o *keysOptions) recordFormation(ctx context.Context, api *kubeAPI, name string) error {
	for end := time.Now().Add(time.Hour); !o.formed; {
		conn, err := net.DialTimeout("tcp", o.service, 2*time.Second)
		if err == nil {
			_ = conn.Close() // nothing was sent
			break
		} else if !retry.Sleep(ctx, time.Second) || time.Now().After(end) {
			return err
		}
	}
	return api.create(ctx, "configmaps", name+"-formed", named(name+"-formed", map[string]string{formedVariable: "true"}))
}
