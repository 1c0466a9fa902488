package profiles

import (
	"fmt"
	"os"
	"strings"

	"github.com/spf13/cobra"

	"github.com/concord-kv/concord/internal/cli/cmdutil"
	"github.com/concord-kv/concord/internal/cli/output"
	"github.com/concord-kv/concord/internal/input/flagvalue"
	"github.com/concord-kv/concord/internal/input/usererr"
	"github.com/concord-kv/concord/internal/setup/certs"
	"github.com/concord-kv/concord/internal/setup/profile"
	"github.com/concord-kv/concord/kv"
)

// NewProfileCommand returns the command 'concord profile'.
func NewProfileCommand(std cmdutil.Streams) *cobra.Command {
	return cmdutil.NewGroup("profile", "List, show, remove and export saved connections",
		"A profile contains the addresses of a cluster, its authority and a token. 'concord login'\n"+
			"saves it in ~/.config/concord/profiles, or for root in /etc/concord/profiles.\n\n"+
			"The first matching rule selects the connection of a command:\n\n"+
			"  1. --profile NAME or PATH. Other connection flags replace single fields.\n"+
			"  2. CONCORD_PROFILE, in the same way. Other connection variables are an error.\n"+
			"  3. A flag or variable for endpoints, TLS, token or user. No profile is used.\n"+
			"  4. The only profile. Several profiles are an error.\n"+
			"  5. "+flagvalue.DefaultEndpoint,
		newListCommand(std), newShowCommand(std), newRemoveCommand(std), newExportCommand(std))
}

// load returns the profile with the given name, or the default profile if name is empty.
func load(name string) (p *profile.Profile, err error) {
	if name == "" {
		if name, err = profile.Default(); err != nil {
			return nil, err
		}
	}
	if name == "" {
		return nil, kv.WithNextStep(kv.Errorf(kv.NotFound, "this user has no profile"),
			"create one with 'concord login'; on a member, run the command with sudo")
	}
	return profile.Load(name)
}

// addProfileFlag adds the flag --profile to cmd. Users can pass it instead of the positional
// argument NAME.
func addProfileFlag(cmd *cobra.Command) {
	cmd.Flags().String("profile", "", "name or path of the profile; the same as NAME")
	_ = cmd.RegisterFlagCompletionFunc("profile", func(cmd *cobra.Command, _ []string, text string) ([]string, cobra.ShellCompDirective) {
		return completeName(cmd, nil, text)
	}) // fails only for unknown flags
}

// loadSelected loads the profile that the user has named with --profile or with the argument NAME,
// or else the default profile. names contains that argument, if it was given.
func loadSelected(cmd *cobra.Command, names []string) (*profile.Profile, error) {
	flag := cmd.Flags().Lookup("profile").Value.String()
	switch {
	case len(names) == 0:
		return load(flag)
	case flag != "":
		return nil, usererr.Usagef("NAME and --profile cannot be combined")
	case names[0] == "": // a script that has failed to compute the name must not receive another profile
		return nil, usererr.Usagef("invalid argument NAME: it is empty")
	}
	return load(names[0])
}

func completeName(_ *cobra.Command, args []string, _ string) ([]string, cobra.ShellCompDirective) {
	if len(args) > 0 {
		return nil, cobra.ShellCompDirectiveNoFileComp
	}
	return profile.Names(), cobra.ShellCompDirectiveNoFileComp
}

// summary describes a profile without its secret.
type summary struct {
	Name       string   `json:"name"`
	Path       string   `json:"path,omitempty"`
	Cluster    string   `json:"cluster,omitempty"`
	ClusterID  string   `json:"cluster_id,omitempty"`
	Endpoints  []string `json:"endpoints,omitempty"`
	Caller     string   `json:"caller,omitempty"`
	ServerName string   `json:"server_name,omitempty"`
	// Authorities contains the name and the expiry date of each certificate authority that the
	// profile trusts.
	Authorities []string `json:"authorities,omitempty"`
	Cert        string   `json:"tls_cert,omitempty"`
	Error       string   `json:"error,omitempty"`

	EndpointOrder string `json:"endpoint_order,omitempty"`
}

func summarize(p *profile.Profile) summary {
	s := summary{
		Name: p.Name, Path: p.Path, Cluster: p.Cluster, ClusterID: p.ClusterID, Endpoints: p.Endpoints, ServerName: p.ServerName, Cert: p.Cert,
		EndpointOrder: p.EndpointOrder,
	}
	if id, err := kv.ParseSecretToken(p.Token); err == nil {
		s.Caller = "token " + id.String()
	} else if p.Token != "" {
		s.Caller = "login token"
	} else if p.User != "" {
		s.Caller = "user " + p.User
	} else if p.JWTSource != "" {
		s.Caller = "JWT source " + p.JWTSource
	}
	authorities, _ := certs.ParseCertificates(p.Authorities) // a profile may have none
	for _, a := range authorities {
		s.Authorities = append(s.Authorities, a.Subject.CommonName+" until "+a.NotAfter.Format("2006-01-02"))
	}
	return s
}

func cells(texts ...string) []string {
	for i, text := range texts {
		texts[i] = output.OrDash(output.ReplaceUnprintable(text))
	}
	return texts
}

func newListCommand(std cmdutil.Streams) *cobra.Command {
	printer := cmdutil.NewPrinter(std)
	cmd := &cobra.Command{Use: "ls", Aliases: []string{"list"}, Short: "List the profiles", Args: cobra.NoArgs}
	printer.AddOutputFlag(cmd, "table", "json")
	cmd.RunE = func(*cobra.Command, []string) error {
		all, rows := []summary{}, [][]string(nil)
		for _, name := range profile.Names() {
			s := summary{Name: name}
			if p, err := profile.Load(name); err != nil {
				s.Error = err.Error()
				fmt.Fprintf(std.Err, "concord: %v\n", err)
			} else {
				s = summarize(p)
			}
			all, rows = append(all, s), append(rows, cells(s.Name, s.Cluster, s.ClusterID, s.Caller, strings.Join(s.Endpoints, ",")))
		}
		if printer.Format == "json" {
			return output.PrintJSON(std.Out, all)
		}
		return output.PrintTable(std.Out, []string{"NAME", "CLUSTER", "ID", "CALLER", "ENDPOINTS"}, rows)
	}
	return cmd
}

func newShowCommand(std cmdutil.Streams) *cobra.Command {
	printer := cmdutil.NewPrinter(std)
	cmd := &cobra.Command{
		Use: "show [NAME]", Short: "Show a profile, without its token", Args: cobra.MaximumNArgs(1), ValidArgsFunction: completeName,
		Annotations: cmdutil.Properties(cmdutil.SingleValue("profile")),
	}
	printer.AddOutputFlag(cmd, "table", "json")
	addProfileFlag(cmd)
	cmd.RunE = func(_ *cobra.Command, args []string) error {
		p, err := loadSelected(cmd, args)
		if err != nil {
			return err
		}
		s := summarize(p)
		if printer.Format == "json" {
			return output.PrintJSON(std.Out, s)
		}
		return output.PrintTable(std.Out, cells("profile", s.Name), [][]string{
			cells("file", s.Path), cells("cluster", s.Cluster), cells("cluster ID", s.ClusterID),
			cells("endpoints", strings.Join(s.Endpoints, ",")), cells("caller", s.Caller),
			cells("authorities", strings.Join(s.Authorities, ", ")), cells("server name", s.ServerName), cells("client certificate", s.Cert),
		})
	}
	return cmd
}

func newRemoveCommand(std cmdutil.Streams) *cobra.Command {
	return &cobra.Command{
		Use: "rm NAME", Aliases: []string{"del", "delete", "remove"},
		Short: "Delete a profile", Args: cobra.ExactArgs(1), ValidArgsFunction: completeName,
		Long: "Delete a profile. Its token remains valid until 'concord token revoke' revokes it.",
		RunE: func(_ *cobra.Command, args []string) error {
			p, loadErr := profile.Load(args[0])
			if loadErr != nil && profile.CheckName(args[0]) != nil { // a path may name any file
				return loadErr
			}
			path, err := profile.PathOf(args[0])
			if err != nil {
				return err
			}
			if err := os.Remove(path); os.IsNotExist(err) {
				return kv.WithNextStep(kv.Errorf(kv.NotFound, "there is no profile %s", args[0]), "'concord profile ls' lists the profiles")
			} else if err != nil {
				return err
			}
			_ = os.Remove(authorityFile(path)) // it exists only after an export
			fmt.Fprintf(std.Out, "profile %s removed\n", args[0])
			if loadErr == nil && p.Token != "" {
				fmt.Fprintf(std.Err, "Its %s remains valid until it is revoked.\n", summarize(p).Caller)
			}
			return nil
		},
	}
}
