package cmdutil

import (
	"context"
	"encoding/hex"
	"fmt"
	"strconv"
	"time"

	"github.com/concord-kv/concord/client"
	"github.com/concord-kv/concord/internal/api/wire"
	"github.com/concord-kv/concord/internal/invitation"
	"github.com/concord-kv/concord/kv"
)

// Identity returns the name, the ID and the authority of the cluster.
func Identity(ctx context.Context, c *client.Client) (id wire.Identity, err error) {
	err = c.CallHTTP(ctx, wire.GetIdentity.Method, wire.GetIdentity.Path, nil, &id)
	return id, err
}

// authorityWarning is the time before the expiry of an authority from which AuthorityNotes warns.
const authorityWarning = 365 * 24 * time.Hour

// AuthorityNotes returns a warning if the authority of the members expires soon. Other members, such as those
// of an older version, cause no warning.
func AuthorityNotes(ctx context.Context, c *client.Client) []string {
	id, err := Identity(ctx, c)
	ends := time.Unix(id.AuthorityExpires, 0)
	if err != nil || id.AuthorityExpires == 0 || ends.Sub(time.Unix(id.Time, 0)) > authorityWarning {
		return nil
	}
	return []string{fmt.Sprintf("the certificate authority expires on %s, and clients then cannot connect; "+
		"replace it as described in \"Replace the authority\" of SECURE.md", ends.UTC().Format(time.DateOnly))}
}

// Target returns the part of a join token or login code that describes the cluster with the identity id, and
// the peer addresses of its members.
func Target(ctx context.Context, c *client.Client, id *wire.Identity) (t invitation.Target, peers []string, err error) {
	cluster, err := strconv.ParseUint(id.Cluster, 16, 64)
	pin, pinErr := hex.DecodeString(id.Pin)
	if err != nil || pinErr != nil || len(pin) != len(t.Pin) {
		return t, nil, kv.WithNextStep(kv.Errorf(kv.FailedPrecondition, "a login code requires members with the setting tls-authority"),
			"create a token without --login, and run 'concord login' with --endpoints, --tls-ca and --token-file")
	}
	members, err := c.ClusterMembers(ctx)
	t = invitation.Target{Cluster: kv.ClusterID(cluster), Pin: [len(t.Pin)]byte(pin)}
	// The first address of each member precedes all second addresses, because a text may not have room for all.
	for rank, more := 0, true; more; rank++ {
		more = false
		for _, m := range members {
			if rank < len(m.ClientAddrs) {
				t.Endpoints, more = append(t.Endpoints, m.ClientAddrs[rank]), true
			}
			if rank < len(m.PeerAddrs) {
				peers, more = append(peers, m.PeerAddrs[rank]), true
			}
		}
	}
	return t, peers, err
}
