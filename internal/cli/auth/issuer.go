package auth

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/concord-kv/concord/client"
	"github.com/concord-kv/concord/internal/cli/cmdutil"
	"github.com/concord-kv/concord/internal/cli/output"
	"github.com/concord-kv/concord/internal/input/flagvalue"
	"github.com/concord-kv/concord/internal/input/usererr"
	"github.com/concord-kv/concord/internal/setup/certs"
	"github.com/concord-kv/concord/kv"
)

// NewIssuerCommand returns the command 'concord issuer'.
func NewIssuerCommand(std cmdutil.Streams) *cobra.Command {
	return cmdutil.NewGroup("issuer", "Let people, pods and CI jobs log in with OpenID Connect",
		"An issuer signs JWTs, and its rules grant roles to the JWTs with certain claims. Programs log\n"+
			"in with --jwt-source, and people with 'concord login --sso' or in the console.",
		newIssuerSetCommand(std), newTrustListCommand(std, "List the issuers", printIssuers),
		newTrustDeleteCommand(std, "issuer", "Delete an issuer with its rules, and end their logins", (*client.Client).DeleteIssuer),
		newIssuerLoginCommand(std),
		cmdutil.NewGroup("rule", "Grant roles to the JWTs of an issuer", "",
			newRuleSetCommand(std), newTrustListCommand(std, "List the rules, and count their logins", printRules),
			newTrustDeleteCommand(std, "rule", "Delete a rule, and end its logins", (*client.Client).DeleteIssuerRule)))
}

var trustFormats = []string{"table", "json"}

func newIssuerSetCommand(std cmdutil.Streams) *cobra.Command {
	env := cmdutil.NewEnv(std)
	cmd := &cobra.Command{
		Use: "set NAME [URL]", Short: "Trust an issuer, or replace its settings", Args: cobra.RangeArgs(1, 2),
		Long: "Trust the issuer whose JWTs have URL as their claim iss. A member reads its addresses and\n" +
			"keys. The command needs the role root. Other settings end the logins of the issuer.",
		Example: "  concord issuer set pods --kubernetes --audience concord\n" +
			"  concord issuer set gitlab https://gitlab.com --audience concord-prod\n" +
			"  concord issuer set company https://login.example.com --browser --audience CLIENT-ID",
		Annotations: cmdutil.Properties(cmdutil.Writes),
	}
	var s client.IssuerSettings
	f := cmd.Flags()
	f.StringVar(&s.Audience, "audience", "", "required value of the claim aud; with --browser, the client ID")
	f.BoolVar(&s.Browser, "browser", false, "the issuer is for people, who log in with a browser")
	f.BoolVar(&s.Kubernetes, "kubernetes", false, "instead of URL, trust the Kubernetes cluster in which the members run")
	f.StringVar(&s.KeysURL, "keys-url", "", "address of the signing keys (default: from the discovery document)")
	scopes := f.StringSlice("scope", nil, "scope that a browser requests in addition to openid and email; can be repeated")
	caFile := f.String("issuer-ca", "", "file with the certificate authority of the issuer (default: those of the system)")
	cmdutil.RejectRepeated(f, "audience", "keys-url", "issuer-ca")
	env.AddYesFlag(f)
	return env.Command(cmd, trustFormats, func(ctx context.Context, args []string) (err error) {
		s.URL, s.Scopes = strings.Join(args[1:], ""), strings.Join(*scopes, " ")
		if s.Audience == "" {
			return usererr.Usagef("missing --audience; without it, a JWT for any other service would give access")
		}
		if *caFile != "" {
			if s.CA, err = certs.ReadCertificates(*caFile); err != nil {
				return err
			}
		}
		return env.WithClient(ctx, func(ctx context.Context, c *client.Client) error {
			if err := confirmTrustChange(ctx, env, c, func(old client.Issuers) string { return issuerChange(old, args[0], s) }); err != nil {
				return err
			}
			all, err := c.SetIssuer(ctx, args[0], s)
			if err != nil {
				return err
			}
			return printIssuers(env, all, args[0])
		})
	})
}

func newRuleSetCommand(std cmdutil.Streams) *cobra.Command {
	env := cmdutil.NewEnv(std)
	cmd := &cobra.Command{
		Use: "set NAME", Short: "Add or replace a rule", Args: cobra.ExactArgs(1),
		Long: "Grant roles to each JWT of an issuer that meets all conditions. In a pattern, * stands for any\n" +
			"text. A list matches if one of its values does, and a missing claim never matches. A dot\n" +
			"selects a field of an object. Other conditions or a shorter TTL end the logins of the rule.",
		Example: "  concord issuer rule set web --issuer pods --claim sub=system:serviceaccount:shop:web --role web\n" +
			"  concord issuer rule set ops --issuer company --claim groups=ops --role root",
		Annotations: cmdutil.Properties(cmdutil.Writes),
	}
	var s client.RuleSettings
	var ttl flagvalue.TTL
	f := cmd.Flags()
	f.StringVar(&s.Issuer, "issuer", "", "name of the issuer")
	f.StringArrayVar(&s.Claims, "claim", nil, "condition as CLAIM=PATTERN; can be repeated")
	f.StringArrayVar(&s.Roles, "role", nil, "role to grant; can be repeated")
	f.Var(&ttl, "ttl", "lifetime of a login, 2s to 24h; programs renew it (default: 1h, or 8h with a browser)")
	cmdutil.RejectRepeated(f, "issuer")
	env.AddYesFlag(f)
	return env.Command(cmd, trustFormats, func(ctx context.Context, args []string) error {
		s.TTLMillis = time.Duration(ttl).Milliseconds()
		if s.Issuer == "" || len(s.Claims) == 0 || len(s.Roles) == 0 {
			return usererr.Usagef("a rule needs --issuer, --claim and --role")
		}
		return env.WithClient(ctx, func(ctx context.Context, c *client.Client) error {
			if err := confirmTrustChange(ctx, env, c, func(old client.Issuers) string { return ruleChange(old, args[0], s) }); err != nil {
				return err
			}
			all, err := c.SetIssuerRule(ctx, args[0], s)
			if err != nil {
				return err
			}
			return printRules(env, all, args[0])
		})
	})
}

func newTrustListCommand(std cmdutil.Streams, short string, print func(*cmdutil.Env, client.Issuers, string) error) *cobra.Command {
	env := cmdutil.NewEnv(std)
	cmd := &cobra.Command{Use: "ls", Short: short, Args: cobra.NoArgs, Aliases: []string{"list"}}
	return env.Command(cmd, trustFormats, func(ctx context.Context, _ []string) error {
		all, err := cmdutil.Call(ctx, env, (*client.Client).Issuers)
		if err != nil {
			return err
		}
		return print(env, all, "")
	})
}

func newTrustDeleteCommand(
	std cmdutil.Streams, what, short string, remove func(*client.Client, context.Context, string) (client.Issuers, error),
) *cobra.Command {
	env := cmdutil.NewEnv(std)
	cmd := &cobra.Command{
		Use: "rm NAME", Short: short, Args: cobra.ExactArgs(1), Aliases: []string{"delete"}, Annotations: cmdutil.Properties(cmdutil.Writes),
	}
	env.AddYesFlag(cmd.Flags())
	return env.Command(cmd, cmdutil.ResultFormats, func(ctx context.Context, args []string) error {
		return env.WithClient(ctx, func(ctx context.Context, c *client.Client) error {
			if err := confirmTrustChange(ctx, env, c, func(old client.Issuers) string { return deletion(old, what, args[0]) }); err != nil {
				return err
			}
			all, err := remove(c, ctx, args[0])
			if err != nil {
				return err
			}
			defer noteDescendants(ctx, env, c, what+":"+args[0])
			return env.PrintValue(all, what+" "+args[0]+" deleted")
		})
	})
}

// printIssuers prints the issuer with the given name, or all issuers if the name is empty.
func printIssuers(env *cmdutil.Env, all client.Issuers, name string) error {
	issuers := slices.DeleteFunc(all.Issuers, func(i client.Issuer) bool { return name != "" && i.Name != name })
	if env.Format == "json" {
		return output.PrintJSON(env.Out, map[string]any{"issuers": issuers})
	}
	var rows [][]string
	for _, i := range issuers {
		users := "programs"
		if i.Browser {
			users = "people"
		}
		rows = append(rows, []string{
			i.Name, users, output.ReplaceUnprintable(i.URL), output.ReplaceUnprintable(i.Audience), strconv.Itoa(i.Keys),
		})
		if i.Problem != "" && name == "" {
			fmt.Fprintf(env.Err, "warning: the member uses the stored keys of %s: %s\n", i.Name, output.ReplaceUnprintable(i.Problem))
		}
	}
	return output.PrintTable(env.Out, []string{"NAME", "FOR", "URL", "AUDIENCE", "KEYS"}, rows)
}

// printRules prints the issuer rule with the given name, or all rules if the name is empty.
func printRules(env *cmdutil.Env, all client.Issuers, name string) error {
	rules := slices.DeleteFunc(all.Rules, func(r client.IssuerRule) bool { return name != "" && r.Name != name })
	if env.Format == "json" {
		return output.PrintJSON(env.Out, map[string]any{"rules": rules})
	}
	var rows [][]string
	for _, r := range rules {
		rows = append(rows, []string{
			r.Name, r.Issuer, output.ReplaceUnprintable(strings.Join(r.Claims, " and ")), output.ReplaceUnprintable(strings.Join(r.Roles, ", ")),
			kv.FormatDuration(time.Duration(r.TTLMillis) * time.Millisecond), strconv.Itoa(r.Logins),
		})
	}
	return output.PrintTable(env.Out, []string{"NAME", "ISSUER", "CLAIMS", "ROLES", "TTL", "LOGINS"}, rows)
}
