package authapi

import (
	"context"
	"sync"

	"github.com/concord-kv/concord/internal/api/httpapi"
	"github.com/concord-kv/concord/internal/api/oidc"
	"github.com/concord-kv/concord/internal/api/wire"
	"github.com/concord-kv/concord/kv"
)

// LoginPageRoute returns the public route that tells the login page which login methods to offer.
// The OpenID Connect service may be nil.
func LoginPageRoute(cluster string, caps kv.Capabilities, external *oidc.Service) httpapi.Route {
	passwords := &passwordCache{caps: caps}
	return httpapi.Bind(&wire.GetLoginPage, func(context.Context, *wire.None) (wire.LoginPage, error) {
		page := wire.LoginPage{Cluster: cluster, Passwords: passwords.exist()}
		if external != nil {
			page.Issuers = external.BrowserIssuers()
		}
		return page, nil
	})
}

// passwordCache caches whether any user has a password. It reads the users only once per auth
// revision, so that anonymous requests are cheap.
type passwordCache struct {
	caps kv.Capabilities

	mu       sync.Mutex
	revision uint64
	found    bool
}

func (c *passwordCache) exist() bool {
	if c.caps.Auth == nil || c.caps.Image == nil {
		return false
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if revision := c.caps.Auth.Auth().Revision; revision != c.revision {
		view := c.caps.Image()
		defer view.Close()
		c.revision, c.found = revision, false
		for _, user := range view.Auth.Users {
			c.found = c.found || !user.NoPassword
		}
	}
	return c.found
}
