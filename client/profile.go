package client

import (
	"slices"

	"github.com/concord-kv/concord/internal/setup/profile"
	"github.com/concord-kv/concord/internal/sys/envvar"
	"github.com/concord-kv/concord/kv"
)

// LoadProfile returns the configuration in a profile that 'concord login' has saved. name is the
// name or the path of the profile. An empty name selects the profile in the variable
// CONCORD_PROFILE, or else the only profile of the user. [New] never loads a profile by itself.
//
// A profile contains no password: if the result has a User, set its Password. ClusterID is 0, so
// that the program also works after the cluster was restored from a backup with its keys.
//
// If a command such as 'concord run --profile prod --token-file FILE' has started the program, the
// result has the credentials of that command instead of those in the profile.
func LoadProfile(name string) (cfg Config, err error) {
	if name == "" {
		name, err = profile.Default()
		if err != nil {
			return cfg, err
		}
	}
	if name == "" {
		return cfg, kv.WithNextStep(kv.Errorf(kv.NotFound, "client: this user has no profile"),
			"set "+envvar.Profile+" to the path of a profile, or log in")
	}
	p, err := profile.Load(name)
	if err == nil {
		err = p.InheritCaller()
	}
	if err != nil {
		return cfg, err
	}
	cfg = Config{Endpoints: p.Endpoints, Profile: p.Path, Token: p.Token, User: p.User, JWTSource: p.JWTSource, LoadToken: p.TokenLoader()}
	cfg.loaded = p.Original()
	cfg.LoadTLS, err = p.TLS()
	return cfg, err
}

// followProfile makes the client reload its endpoints and its token from the file [Config.Profile]
// after a failure. A setting is not reloaded if the caller has set a different value in [Config].
func (c *Client) followProfile() {
	// Compare with what LoadProfile has read. Otherwise, a later change of the file would look like
	// a value of the caller.
	first := c.cfg.loaded
	if first == nil || first.Path != c.cfg.Profile {
		first = profile.Reload(c.cfg.Profile)
	}
	if first == nil {
		return
	}
	hasSavedEndpoints := slices.Equal(first.Endpoints, c.cfg.Endpoints)
	if hasSavedEndpoints && c.cfg.EndpointOrder == "" {
		c.cfg.EndpointOrder = EndpointOrder(first.EndpointOrder)
	}
	if hasSavedEndpoints && c.cfg.LoadEndpoints == nil {
		c.cfg.LoadEndpoints = func() []string { return first.Current().Endpoints }
	}
	if first.Token == c.cfg.Token && c.cfg.LoadToken == nil {
		c.cfg.LoadToken = func() string { return first.Current().Token }
	}
}
