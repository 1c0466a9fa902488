package cmdutil

import (
	"context"
	"fmt"

	"github.com/spf13/pflag"

	"github.com/concord-kv/concord/client"
	"github.com/concord-kv/concord/internal/cli/output"
	"github.com/concord-kv/concord/internal/layout/keyclass"
	"github.com/concord-kv/concord/kv"
)

type valueFilter struct {
	hideAll, showAll bool
	isSecret         func(key []byte) bool // nil until the rules are known
}

// AddValueFlags adds --no-values and --show-secrets to a command that prints changes of keys. The
// command must call LoadSecretKeys.
func (p *Printer) AddValueFlags(flags *pflag.FlagSet) {
	flags.BoolVar(&p.values.hideAll, "no-values", false, "print which keys change, but no values")
	flags.BoolVar(&p.values.showAll, "show-secrets", false, "also print the values of the keys in 'concord cluster secret-keys'")
}

// LoadSecretKeys requests the cluster's rules that define which keys have secret values. If the
// request fails, all values are hidden.
func (p *Printer) LoadSecretKeys(ctx context.Context, c *client.Client) {
	if p.values.hideAll || p.values.showAll || p.values.isSecret != nil {
		return
	}
	rules, err := c.SecretKeys(ctx)
	if err == nil || kv.CodeOf(err) == kv.Unsupported { // etcd has no rules
		p.values.isSecret, err = keyclass.SecretMatcher(rules.Expression)
	}
	p.values.hideAll = err != nil
	if err != nil {
		fmt.Fprintf(p.Err, "note: all values are hidden, because the secret keys are unknown: %s\n", output.ReplaceUnprintable(err.Error()))
	}
}

// Hides reports whether to leave out the values of key when a change is printed, for example
// because the key holds a secret.
func (p *Printer) Hides(key []byte) bool {
	v := &p.values
	return v.hideAll || !v.showAll && (v.isSecret == nil || v.isSecret(key))
}

// ValueDiff is like [output.ValueDiff], but omits the values if [Printer.Hides] reports true for
// the key.
func (p *Printer) ValueDiff(key, before, after []byte) string {
	if p.Hides(key) {
		return output.HiddenDiff(string(key), before, after)
	}
	return output.ValueDiff(string(key), before, after)
}
