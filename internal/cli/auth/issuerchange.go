package auth

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/concord-kv/concord/client"
	"github.com/concord-kv/concord/internal/cli/cmdutil"
	"github.com/concord-kv/concord/internal/cli/output"
	"github.com/concord-kv/concord/internal/layout/trust"
)

// confirmTrustChange shows who will lose access through a change, and asks for confirmation on a
// terminal. The callback returns the text to show, or "" if nobody loses access.
func confirmTrustChange(ctx context.Context, env *cmdutil.Env, c *client.Client, describe func(old client.Issuers) string) error {
	old, err := c.Issuers(ctx)
	if err != nil {
		return err
	}
	text := describe(old)
	if text == "" {
		return nil
	}
	return env.Confirm(ctx, text)
}

// endingRules describes login rules that are being deleted, so that the user can add them again
// later. The callback selects the rules. Each line has the name, claims and roles of one rule.
func endingRules(all client.Issuers, selects func(client.IssuerRule) bool) (lines string) {
	for _, r := range all.Rules {
		if selects(r) {
			line := fmt.Sprintf("rule %s: %s grants %s (logins: %d)", r.Name, strings.Join(r.Claims, " and "), strings.Join(r.Roles, ", "), r.Logins)
			lines += "\n  " + output.ReplaceUnprintable(line)
		}
	}
	return lines
}

// deletion returns the confirmation text for deleting an issuer or a rule, or "" if no rule is
// affected. kind is "issuer" or "rule".
func deletion(old client.Issuers, kind, name string) string {
	rules := endingRules(old, func(r client.IssuerRule) bool {
		return kind == "issuer" && r.Issuer == name || kind == "rule" && r.Name == name
	})
	if rules == "" {
		return ""
	}
	return "delete these rules, and end their logins and watches:" + rules
}

func issuerChange(all client.Issuers, name string, next client.IssuerSettings) string {
	at := slices.IndexFunc(all.Issuers, func(i client.Issuer) bool { return i.Name == name })
	if at < 0 {
		return ""
	}
	old := all.Issuers[at].IssuerSettings
	var changes []string
	note := func(differs bool, text string) {
		if differs {
			changes = append(changes, text)
		}
	}
	note(old.Browser && !next.Browser, "without --browser, people cannot log in, and members accept each ID token directly")
	note(!old.Browser && next.Browser, "with --browser, programs cannot log in")
	note(old.Audience != next.Audience, fmt.Sprintf("the audience changes from %q to %q", old.Audience, next.Audience))
	note(old.Scopes != next.Scopes, fmt.Sprintf("the scopes change from %q to %q", old.Scopes, next.Scopes))
	note(old.CA != next.CA, "the certificate authority changes")
	givenKeysURL := next.KeysURL != "" // without a URL, the member discovers the address of the keys
	note(old.Kubernetes != next.Kubernetes || givenKeysURL && old.KeysURL != next.KeysURL, "the address of the keys changes")
	rules := endingRules(all, func(r client.IssuerRule) bool { return r.Issuer == name })
	if changes == nil || rules == "" {
		return ""
	}
	return strings.Join(changes, "; ") + ". This ends the logins and watches of these rules:" + rules
}

func ruleChange(all client.Issuers, name string, next client.RuleSettings) string {
	at := slices.IndexFunc(all.Issuers, func(i client.Issuer) bool { return i.Name == next.Issuer })
	if at < 0 {
		return ""
	}
	if next.TTLMillis == 0 {
		next.TTLMillis = trust.DefaultTTL(all.Issuers[at].Browser).Milliseconds()
	}
	claims := slices.Compact(slices.Sorted(slices.Values(next.Claims)))
	rules := endingRules(all, func(old client.IssuerRule) bool {
		losesRole := slices.ContainsFunc(old.Roles, func(role string) bool { return !slices.Contains(next.Roles, role) })
		endsLogins := old.Issuer != next.Issuer || !slices.Equal(old.Claims, claims) || next.TTLMillis < old.TTLMillis
		return old.Name == name && (losesRole || endsLogins)
	})
	if rules == "" {
		return ""
	}
	return "replace this rule, so that its logins end or lose a role:" + rules
}
