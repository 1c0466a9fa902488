package cmdutil

import (
	"cmp"
	"os"

	"github.com/spf13/cobra"

	"github.com/concord-kv/concord/client"
	"github.com/concord-kv/concord/internal/input/usererr"
	"github.com/concord-kv/concord/internal/sys/envvar"
)

const orderFlag = "endpoint-order"

// endpointOrder returns the order in which the command tries its endpoints.
func (env *Env) endpointOrder() (client.EndpointOrder, error) {
	order, source := client.EndpointOrder(env.order), "--"+orderFlag
	if order == "" {
		order, source = client.EndpointOrder(os.Getenv(envvar.EndpointOrder)), envvar.EndpointOrder
	}
	if order.Check() != nil {
		return "", usererr.Usagef("invalid value %q for %s: must be listed, random, prefer-first or fixed", string(order), source)
	}
	// The result of a command such as log-level depends on the member. A variable or a profile must
	// not change its target.
	if env.order == "" && !acceptsAnyMember(env.command) {
		return client.FixedOrder, nil
	}
	p := env.profile.loaded
	if p != nil && !env.HasEndpointsFlag() {
		return cmp.Or(order, client.EndpointOrder(p.EndpointOrder)), nil
	}
	return order, nil
}

// acceptsAnyMember reports whether all members are equal for a command. cmd can be nil.
func acceptsAnyMember(cmd *cobra.Command) bool {
	return Has(cmd, AnyMember) || Has(cmd, LongRunning) || IsLongRunning(cmd)
}
