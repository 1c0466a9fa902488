package cmdutil

import (
	"context"
	"encoding/hex"
	"strconv"

	"github.com/concord-kv/concord/client"
	"github.com/concord-kv/concord/internal/api/wire"
	"github.com/concord-kv/concord/internal/setup/invitation"
	"github.com/concord-kv/concord/kv"
)

// Identity returns the name, the ID and the certificate authority of the cluster.
func Identity(ctx context.Context, c *client.Client) (id wire.Identity, err error) {
	err = c.CallHTTP(ctx, wire.GetIdentity.Method, wire.GetIdentity.Path, nil, &id)
	return id, err
}

// Target returns the data with which a join token or login code identifies the cluster: its ID, the
// hash of its CA's public key, and its endpoints. Target also returns the member list. Pass the
// result of [Identity] as id.
func Target(ctx context.Context, c *client.Client, id *wire.Identity) (t invitation.Target, members []kv.Member, err error) {
	cluster, err := strconv.ParseUint(id.Cluster, 16, 64)
	pin, pinErr := hex.DecodeString(id.Pin)
	if err != nil || pinErr != nil || len(pin) != len(t.Pin) {
		return t, nil, kv.WithNextStep(kv.Errorf(kv.FailedPrecondition, "a login code requires members with the setting tls-authority"),
			"create a token without --login, and run 'concord login' with --endpoints, --tls-ca and --token-file")
	}
	members, err = c.ClusterMembers(ctx)
	endpoints := Interleave(members, func(m kv.Member) []string { return m.ClientAddrs })
	return invitation.Target{Cluster: kv.ClusterID(cluster), Pin: [len(t.Pin)]byte(pin), Endpoints: endpoints}, members, err
}

// Interleave returns the first address of each member, then all second addresses, and so on. With
// this order, as many members as possible remain if the list is truncated to fit into a join token
// or login code.
func Interleave(members []kv.Member, addrsOf func(kv.Member) []string) (all []string) {
	for rank, more := 0, true; more; rank++ {
		more = false
		for _, m := range members {
			if addrs := addrsOf(m); rank < len(addrs) {
				all, more = append(all, addrs[rank]), true
			}
		}
	}
	return all
}
