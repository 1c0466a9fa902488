package pod

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/concord-kv/concord/internal/cli/cmdutil"
	"github.com/concord-kv/concord/internal/input/flagvalue"
	"github.com/concord-kv/concord/internal/input/usererr"
	"github.com/concord-kv/concord/internal/keys/retry"
	"github.com/concord-kv/concord/internal/setup"
	"github.com/concord-kv/concord/internal/sys/atomicfile"
	"github.com/concord-kv/concord/internal/text/textfile"
	"github.com/concord-kv/concord/kv"
)

// After a key rotation, the Kubernetes Secret with the cryptographic keys contains these two files.
// The file "version" holds the version of the keys. The file "former-tokens" holds the hashes of
// the earlier root tokens.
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
	flags.StringVar(&o.service, "address", "", "wait until a member responds at this address, and then create the config map CLUSTER-formed")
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
		err = o.createObjects(cmd.Context(), api, secret, tls)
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
	for _, name := range slices.Sorted(maps.Keys(files)) { // secret sorts last, so the directory is complete if that file exists
		if err == nil {
			err = atomicfile.ReplaceSecret(filepath.Join(dir, name), files[name])
		}
	}
	return err
}

// createObjects stores the cluster's cryptographic keys in Kubernetes secrets, and then publishes
// their version in a config map. Because of this order, the current keys stay in use if an earlier
// step fails.
func (o *keysOptions) createObjects(ctx context.Context, api *kubeAPI, secret, tls map[string][]byte) error {
	var public object[string]
	if o.public != "" {
		if err := api.call(ctx, http.MethodGet, "configmaps/"+o.public, nil, &public); err != nil && !errors.Is(err, errNotFound) {
			return err
		}
	}
	if err := checkKeys(int64(o.version), 0, versionIn(public)); err != nil {
		return err
	}
	if err := o.createSecret(ctx, api, secret); err != nil {
		return err
	}
	authority, err := o.createAuthority(ctx, api, tls)
	if err != nil {
		return err
	}
	return o.publish(ctx, api, public, authority)
}

// versionIn reads the version number of the cluster's cryptographic keys from a Kubernetes Secret
// or ConfigMap. It returns 0 if there is none.
func versionIn[T string | []byte](o object[T]) int64 {
	version, _ := strconv.ParseInt(strings.TrimSpace(string(o.Data[versionName])), 10, 64)
	return version
}

// readSecret reads a Kubernetes secret, and checks that it contains the given version of the
// cluster's cryptographic keys.
func readSecret(ctx context.Context, api *kubeAPI, name string, version int) (secret object[[]byte], _ error) {
	if err := api.call(ctx, http.MethodGet, "secrets/"+name, nil, &secret); err != nil {
		return secret, err
	}
	// Check the version stored inside the secret, because its name is ambiguous. "x-v2" can be
	// version 2 of the Helm release "x", or version 1 of the release "x-v2".
	return secret, checkKeys(versionIn(secret), int64(version), 0)
}

func (o *keysOptions) createSecret(ctx context.Context, api *kubeAPI, files map[string][]byte) error {
	if o.secret == "" {
		return nil
	}
	if _, err := readSecret(ctx, api, o.secret, o.version); !errors.Is(err, errNotFound) {
		return err
	}
	if o.previous != "" {
		old, err := readSecret(ctx, api, o.previous, o.version-1)
		if err != nil {
			return usererr.WithHint(err, "The new keys need the previous secret, to revoke its token. Raise keys.version by exactly 1.")
		}
		// Ignore a parse error. A malformed token has never worked, so it does not have to be
		// revoked.
		id, _ := kv.ParseSecretToken(cmp.Or(textfile.Lines(old.Data["root.token"])...))
		files[formerName], files[versionName] = fmt.Appendf(old.Data[formerName], "%x\n", id[:]), fmt.Appendln(nil, o.version)
	}
	return api.create(ctx, "secrets", o.secret, named(o.secret, files))
}

// createAuthority creates the Kubernetes secret with the certificate authority unless it exists,
// and returns the CA certificate in that secret. It returns "" if the chart does not manage a
// certificate authority.
func (o *keysOptions) createAuthority(ctx context.Context, api *kubeAPI, files map[string][]byte) (string, error) {
	if o.tls == "" {
		return "", nil
	}
	if err := api.create(ctx, "secrets", o.tls, named(o.tls, files)); err != nil {
		return "", err
	}
	var stored object[[]byte]
	err := api.call(ctx, http.MethodGet, "secrets/"+o.tls, nil, &stored)
	return string(stored.Data["ca.crt"]), err
}

// publish writes the CA certificate and the version of the cluster's cryptographic keys to a
// Kubernetes ConfigMap. Pass the existing ConfigMap, or the zero value if there is none.
func (o *keysOptions) publish(ctx context.Context, api *kubeAPI, public object[string], authority string) error {
	if o.public == "" || authority == "" && o.version == 1 {
		return nil
	}
	data := map[string]string{}
	maps.Copy(data, public.Data)
	data[versionName] = fmt.Sprint(o.version)
	if authority != "" {
		data["ca.crt"] = authority
	}
	if public.Metadata == nil {
		return api.create(ctx, "configmaps", o.public, named(o.public, data))
	}
	if maps.Equal(data, public.Data) {
		return nil
	}
	public.Data = data
	if err := api.call(ctx, http.MethodPut, "configmaps/"+o.public, public, nil); err != nil {
		return err
	}
	fmt.Fprintf(api.log, "configmaps/%s updated\n", o.public)
	return nil
}

// formedVariable names the environment variable that tells a pod that the cluster already exists.
// Without it, scaling down to one pod with an empty disk would create a new, empty cluster.
const formedVariable = "POD_CLUSTER_FORMED"

// recordFormation waits until the cluster exists, and records this fact in a Kubernetes ConfigMap.
// From then on, a pod with an empty disk does not form a new cluster; see formedVariable. The
// ConfigMap survives 'helm uninstall', as the volumes and secrets do.
func (o *keysOptions) recordFormation(ctx context.Context, api *kubeAPI, name string) error {
	for end := time.Now().Add(time.Hour); !o.formed && !memberResponds(o.service); {
		if !retry.Sleep(ctx, time.Second) || time.Now().After(end) {
			return fmt.Errorf("no member responds at %s", o.service)
		}
	}
	return api.create(ctx, "configmaps", name+"-formed", named(name+"-formed", map[string]string{formedVariable: "true"}))
}
