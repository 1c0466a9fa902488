package server

import (
	"github.com/concord-kv/concord/internal/api/httpapi"
	"github.com/concord-kv/concord/internal/api/httpapi/adminapi"
)

// JoinKeys is what a member sends to a machine that runs 'concord join' with a valid join token.
type JoinKeys struct {
	// Cluster is the name of the cluster.
	Cluster string
	// Secrets contains the cluster secrets, one per line. Authorities contains the cluster's CA
	// certificates, and AuthorityKey the private key of one CA, both as PEM.
	//
	// Secrets and AuthorityKey are confidential. Every authenticated client can read the fields
	// Cluster and Authorities.
	Secrets, Authorities, AuthorityKey string
	// Settings contains settings of 'concord serve' that must be equal on all members, by name.
	Settings map[string]string
	// Refusal, if not empty, is the reason why the member accepts no join tokens.
	Refusal string
}

func (s *Server) joinRoutes() []httpapi.Route {
	return adminapi.JoinRoutes(adminapi.JoinConfig{
		Cluster: s.member.Cluster, Capabilities: s.member.Caps, Logger: s.cfg.Logger, Doctor: s.member.Wiring.Doctor,
		Keys: func() (adminapi.JoinKeys, error) {
			if s.cfg.JoinKeys == nil {
				return adminapi.JoinKeys{Refusal: "it was started without the setting tls-authority"}, nil
			}
			keys, err := s.cfg.JoinKeys()
			return adminapi.JoinKeys(keys), err
		},
	})
}
