package profiles

import (
	"context"
	"fmt"
	"io"
	"net"
	"strings"
	"sync"

	"github.com/spf13/cobra"

	"github.com/concord-kv/concord/client"
	"github.com/concord-kv/concord/internal/cli/cmdutil"
	"github.com/concord-kv/concord/internal/input/usererr"
	"github.com/concord-kv/concord/internal/setup/certs"
	"github.com/concord-kv/concord/internal/setup/profile"
	"github.com/concord-kv/concord/internal/sys/atomicfile"
	"github.com/concord-kv/concord/internal/text/quote"
	"github.com/concord-kv/concord/kv"
)

func newExportCommand(std cmdutil.Streams) *cobra.Command {
	cmd := &cobra.Command{
		Use: "export PROGRAM [NAME]", Short: "Print a profile for etcdctl or curl", Args: cobra.RangeArgs(1, 2),
		ValidArgs: []string{"etcdctl", "curl"},
		Long: "Print a profile for the PROGRAM etcdctl, as shell commands, or for curl, as input of\n" +
			"'curl -K -'. The output contains the token. The authorities are written to a file beside\n" +
			"the profile. curl receives the address of one member that responds now. These programs\n" +
			"do not verify the cluster ID.",
		Example: "  eval \"$(concord profile export etcdctl)\"\n" +
			"  concord profile export curl | curl -K - https://" + certs.MemberName + "/v1/keys/greeting",
		RunE: func(cmd *cobra.Command, args []string) error {
			format := map[string]func(*profile.Profile, string) (string, error){"etcdctl": etcdctlVariables, "curl": curlConfig}[args[0]]
			if format == nil {
				return usererr.Usagef("invalid argument PROGRAM %q: must be etcdctl or curl", args[0])
			}
			p, err := loadSelected(cmd, args[1:])
			if err == nil {
				err = p.InheritCaller()
			}
			if err != nil {
				return err
			}
			if p.JWTSource != "" {
				return usererr.Usagef("the profile has no token to export, because it logs in with a JWT; give the program the JWT as its password")
			}
			if args[0] == "curl" {
				p.Endpoints = []string{respondingEndpoint(cmd.Context(), p)}
			}
			var authorities string
			if p.Authorities != "" {
				authorities = authorityFile(p.Path)
				if err := atomicfile.Replace(authorities, []byte(p.Authorities)); err != nil {
					return err
				}
			}
			text, err := format(p, authorities)
			if err == nil {
				_, err = io.WriteString(std.Out, text)
			}
			return err
		},
		Annotations: cmdutil.Properties(cmdutil.SingleValue("profile")),
	}
	addProfileFlag(cmd)
	return cmd
}

// respondingEndpoint returns the endpoint that responds first, because curl accepts only one. If
// none responds, it returns the first one.
func respondingEndpoint(ctx context.Context, p *profile.Profile) string {
	secure, err := p.TLS()
	if err != nil || len(p.Endpoints) == 1 {
		return p.Endpoints[0]
	}
	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	responded := make(chan string, len(p.Endpoints)+1)
	var probes sync.WaitGroup
	for _, addr := range p.Endpoints {
		probes.Go(func() {
			c, err := client.New(client.Config{Endpoints: []string{addr}, LoadTLS: secure, ClusterID: p.ID(), Token: p.Token})
			if err != nil {
				return
			}
			defer c.Close()
			if _, err := cmdutil.Identity(ctx, c); err == nil {
				responded <- addr
				cancel()
			}
		})
	}
	probes.Wait()
	responded <- p.Endpoints[0]
	return <-responded
}

// authorityFile returns the path of the file that receives the exported CA certificates of a
// profile. path is the file of the profile.
func authorityFile(path string) string { return strings.TrimSuffix(path, ".json") + ".ca.pem" }

// etcdctlVariables returns shell commands that set the ETCDCTL_ variables for p. The commands unset
// the variables that p does not need, so that no value from another profile remains.
func etcdctlVariables(p *profile.Profile, authorities string) (string, error) {
	secure, err := p.TLS()
	endpoints := make([]string, len(p.Endpoints))
	for i, addr := range p.Endpoints {
		endpoints[i] = addr
		if secure != nil && !strings.Contains(addr, "://") {
			endpoints[i] = "https://" + addr
		}
	}
	user, password := p.User, ""
	if p.Token != "" {
		user, password = "token", p.Token // members accept a token as the password of any name
	}
	var b strings.Builder
	for _, v := range [][2]string{
		{"ENDPOINTS", strings.Join(endpoints, ",")}, {"CACERT", authorities}, {"CERT", p.Cert}, {"KEY", p.Key},
		{"USER", user}, {"PASSWORD", password},
	} {
		if v[1] == "" {
			fmt.Fprintf(&b, "unset ETCDCTL_%s\n", v[0])
		} else {
			fmt.Fprintf(&b, "export ETCDCTL_%s=%s\n", v[0], quote.Shell(v[1]))
		}
	}
	return b.String(), err
}

// curlEscapes escapes the special characters of a quoted parameter in a curl configuration file;
// see --config in curl(1).
var curlEscapes = strings.NewReplacer(`\`, `\\`, `"`, `\"`, "\t", `\t`, "\n", `\n`, "\r", `\r`, "\v", `\v`)

func curlConfig(p *profile.Profile, authorities string) (string, error) {
	if p.User != "" {
		return "", kv.WithNextStep(kv.Errorf(kv.FailedPrecondition, "the profile %s has a user, but curl needs a token", p.Name),
			"create one with 'concord token create', and save it with 'concord login --token-file'")
	}
	var header, connect, direct string
	if p.Token != "" {
		header = "Authorization: Bearer " + p.Token
	}
	addr := strings.TrimSuffix(strings.TrimPrefix(p.Endpoints[0], "https://"), "/")
	if _, _, err := net.SplitHostPort(addr); err == nil && p.ServerName != "" {
		connect = p.ServerName + "::" + addr // a URL with the server name leads to the endpoint
		direct = "*"                         // curl would compare no_proxy with that name, not with the endpoint
	}
	var b strings.Builder
	for _, v := range [][2]string{
		{"cacert", authorities}, {"cert", p.Cert}, {"key", p.Key}, {"header", header}, {"connect-to", connect}, {"noproxy", direct},
	} {
		if v[1] != "" {
			fmt.Fprintf(&b, "%s = \"%s\"\n", v[0], curlEscapes.Replace(v[1]))
		}
	}
	return b.String(), nil
}
