package serve

import (
	"context"
	"fmt"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/concord-kv/concord"
	"github.com/concord-kv/concord/internal/cli/clierr"
	"github.com/concord-kv/concord/internal/cli/cmdutil"
	"github.com/concord-kv/concord/internal/cli/output"
	"github.com/concord-kv/concord/internal/daemon"
	"github.com/concord-kv/concord/internal/input/usererr"
	"github.com/concord-kv/concord/internal/sys/envvar"
	"github.com/concord-kv/concord/internal/text/duration"
)

// NewDiscoverCommand returns the command 'concord cluster discover'.
func NewDiscoverCommand(std cmdutil.Streams) *cobra.Command {
	printer := cmdutil.NewPrinter(std)
	var c daemon.Cluster
	var timeout time.Duration
	cmd := &cobra.Command{
		Use: "discover", Short: "List the clusters and members that this machine can discover",
		Long: "List the processes that this machine discovers by multicast and at the addresses of\n" +
			"--join. With --cluster and the cluster secret, the list contains the members of this\n" +
			"cluster, and the reason why other processes do not belong to it. Without --cluster, it\n" +
			"contains only cluster names.\n\n" +
			"The command does not need a running member. If it discovers nothing, the exit code is 3.",
		Example:     "  concord cluster discover\n  concord cluster discover --cluster demo --secret-file secret",
		Args:        cobra.NoArgs,
		Annotations: cmdutil.Properties(cmdutil.SingleValue("secret-file")),
	}
	flags := cmd.Flags()
	flags.StringVar(&c.Name, "cluster", os.Getenv(envvar.Cluster), "cluster name (CONCORD_CLUSTER)")
	flags.StringVar(&c.SecretFile, "secret-file", os.Getenv(envvar.SecretFile),
		"file with the cluster secret (CONCORD_SECRET_FILE; CONCORD_SECRET can contain the secret itself)")
	flags.StringSliceVar(&c.Join, "join", nil, "peer addresses of members, as HOST or HOST:PORT")
	flags.StringSliceVar(&c.JoinDNS, "join-dns", nil, "DNS names that resolve to the addresses of members")
	flags.BoolVar(&c.NoMulticast, "no-multicast", false, "use only --join and --join-dns")
	flags.Var(duration.Flag(&timeout, 3*time.Second), "timeout", "duration of the search")
	printer.AddOutputFlag(cmd, cmdutil.TableFormats...)
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		if timeout <= 0 {
			return usererr.Usagef("invalid value %v for --timeout: must be positive", timeout)
		}
		if c.SecretFile == "" {
			c.Secret = os.Getenv(envvar.Secret)
		}
		return runClusterDiscover(cmd.Context(), printer, &c, timeout)
	}
	return cmd
}

func runClusterDiscover(ctx context.Context, printer *cmdutil.Printer, c *daemon.Cluster, timeout time.Duration) error {
	switch err := c.ReadSecret("dev"); {
	case err != nil:
		return err
	case c.Name == "" && c.SecretFile+strings.Join(append(c.Join, c.JoinDNS...), "") != "":
		return usererr.Usagef("--secret-file, --join and --join-dns require --cluster")
	case c.Name == "":
		c.Secret = ""
	case c.Secret == "":
		return usererr.Usagef("missing secret of cluster %s: specify --secret-file, or omit --cluster to list only cluster names", c.Name)
	}
	options := (&daemon.Settings{Cluster: *c}).ClusterOptions()
	if c.Name == "" && c.NoMulticast {
		return usererr.Usagef("--no-multicast requires --cluster and --join")
	}
	s, err := concord.Discover(ctx, timeout, options...)
	if err != nil {
		return err
	}
	if c.Name == "" {
		for i := range s.Neighbours {
			s.Neighbours[i].Stranger = "discovered; --cluster and the cluster secret list its members"
		}
	}
	if err := printProcesses(printer, &s); err != nil {
		return err
	}
	if len(s.Neighbours) == 0 {
		fmt.Fprintf(printer.Err, "concord: no process discovered in %v\n  If the network does not support multicast, "+
			"specify the peer address of a member with --join.\n", timeout)
		return clierr.Exit(clierr.ExitNotFound)
	}
	return nil
}

type jsonProcess struct {
	Cluster     string   `json:"cluster"`
	Belongs     bool     `json:"belongs"`
	Reason      string   `json:"reason,omitempty"`
	ID          string   `json:"id,omitempty"`
	Name        string   `json:"name,omitempty"`
	ClusterID   string   `json:"cluster_id,omitempty"`
	PeerAddrs   []string `json:"peer_addrs,omitempty"`
	ClientAddrs []string `json:"client_addrs,omitempty"`
	Version     string   `json:"version,omitempty"`
	From        string   `json:"from,omitempty"`
	Source      string   `json:"source"`
}

func toJSONProcess(n *concord.DiscoveredProcess) jsonProcess {
	out := jsonProcess{
		Cluster: n.Cluster, Belongs: n.Stranger == "" && n.Member != 0, Reason: n.Stranger, Name: n.Name,
		PeerAddrs: n.PeerAddrs, ClientAddrs: n.ClientAddrs, Version: n.Version, From: n.From, Source: n.Source,
	}
	if n.Member != 0 {
		out.ID = n.Member.String()
	}
	if n.ClusterID != 0 {
		out.ClusterID = n.ClusterID.String()
	}
	return out
}

func printProcesses(printer *cmdutil.Printer, s *concord.DiscoveryResult) error {
	all := make([]jsonProcess, len(s.Neighbours))
	rows := make([][]string, len(s.Neighbours))
	for i := range s.Neighbours {
		n := &s.Neighbours[i]
		all[i] = toJSONProcess(n)
		state, addr := n.Stranger, n.From
		switch {
		case n.Stranger != "":
		case n.ClusterID == 0:
			state = "no cluster yet"
		default:
			state = "member of cluster " + n.ClusterID.String()
		}
		if len(n.PeerAddrs) > 0 {
			addr = n.PeerAddrs[0]
		}
		rows[i] = []string{n.Cluster, output.OrDash(n.Name), state, output.OrDash(addr)}
	}
	switch printer.Format {
	case "json":
		return output.PrintJSON(printer.Out, map[string]any{"processes": all, "problems": append([]string{}, s.Problems...)})
	case "jsonl":
		return output.PrintJSONLines(printer.Out, all)
	case "value":
		for i := range all {
			fmt.Fprintln(printer.Out, rows[i][3])
		}
		return nil
	}
	// Remove duplicates: processes of other clusters send no member ID, so rows can be equal.
	rows = slices.CompactFunc(rows, slices.Equal)
	if len(rows) > 0 {
		if err := output.PrintTable(printer.Out, []string{"CLUSTER", "NAME", "STATE", "ADDRESS"}, rows); err != nil {
			return err
		}
	}
	for _, p := range s.Problems {
		fmt.Fprintf(printer.Err, "%s\n", p)
	}
	return nil
}
