package wire

import (
	"net/http"

	"github.com/concord-kv/concord/kv"
)

// GetIdentity is the endpoint that returns the name, the ID and the certificate authority of the
// cluster.
var GetIdentity = Endpoint[None, Identity]{
	Method: http.MethodGet, Path: "/v1/cluster/identity", Right: kv.AnyUser,
	Summary:     "Get the name, the ID and the certificate authority of the cluster.",
	Description: "The member needs no quorum.",
}

// Identity contains the data by which a client recognizes a cluster, such as its ID and its
// certificate authorities. Client profiles, login codes and join tokens are built from this data.
type Identity struct {
	Cluster          string `json:"cluster_id"`
	Name             string `json:"name" doc:"The name of the cluster; may be empty."`
	Time             int64  `json:"unix_time_ms" doc:"The wall clock of the member, in milliseconds since 1970."`
	Authorities      string `json:"authorities,omitempty" doc:"The certificates of the authorities as PEM, if the member signs its own certificate."`
	Pin              string `json:"pin,omitempty" doc:"The SHA-256 of the public key of the authority that signs, in hexadecimal."`
	AuthorityExpires int64  `json:"authority_expires,omitempty" doc:"The end of the validity of that authority, in seconds since 1970."`
	NoJoin           string `json:"no_join,omitempty" doc:"The reason why the member accepts no join tokens."`
}

// Join is the endpoint at which a new machine exchanges a join token for the secrets that it needs
// to become a member.
var Join = Endpoint[JoinRequest, JoinResponse]{
	Method: http.MethodPost, Path: "/v1/cluster/join", Public: true, MaxBody: 4 << 10,
	Summary: "Exchange a join token for the keys of the cluster.",
	Description: `The command concord join calls this route, after it has verified the certificate of the
member. A successful request consumes one use of the token.`,
}

// JoinRequest is the request of a machine that wants to become a member.
type JoinRequest struct {
	Token     string   `json:"token"`
	Name      string   `json:"name" doc:"The name of the new member."`
	Time      int64    `json:"unix_time" doc:"The wall clock of the machine, in seconds since 1970."`
	RootToken string   `json:"root_token_sha256" doc:"The SHA-256 of a new access token, which gets the role root."`
	PeerAddrs []string `json:"peer_addrs,omitempty" doc:"The peer addresses of the new member. One of them must accept a TCP connection."`
}

// JoinResponse contains everything that a new member needs.
type JoinResponse struct {
	Name         string            `json:"name" doc:"The name of the cluster."`
	Secrets      string            `json:"secrets" doc:"The cluster secrets, one per line."`
	Authorities  string            `json:"authorities"`
	AuthorityKey string            `json:"authority_key"`
	Members      []Member          `json:"members"`
	Settings     map[string]string `json:"settings" doc:"Settings of concord serve that must be equal on all members."`
}
