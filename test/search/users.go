package search

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/concord-kv/concord/kv"
)

// useRole gives a new user access to a key through a role, and ends that access in a random way.
// The user, the role and the key have the same name. The user has no password, like one with a
// certificate, because a hash costs 30 ms of CPU time.
func (c *client) useRole(ctx context.Context, conn connection) error {
	ctx, cancel := conn.withTimeout(ctx, c.scaled(commandTimeout))
	defer cancel()
	auth, name := conn.process.node.Load().Capabilities().Auth, fmt.Sprint("user", c.values.Add(1))
	if err := grantAccess(ctx, auth, name); err != nil {
		return err
	}
	_, err := kv.Put(asUser(ctx, conn.process, name), conn, name, "permitted", kv.WithTTL(time.Second))
	if kv.CodeOf(err) == kv.PermissionDenied {
		c.report.fail("%s denies a permission that it has granted: %v", conn.name(), err)
	}
	sleep(ctx, upTo(c.rng, 4*time.Second))
	switch c.rng.IntN(4) {
	case 0:
		_, err = auth.RevokePermission(ctx, name, []byte(name), nil)
	case 1:
		_, err = auth.RevokeRole(ctx, name, name)
	case 2:
		_, err = auth.DeleteRole(ctx, name)
	default:
		_, err = auth.DeleteUser(ctx, name)
	}
	if err == nil {
		c.checkNoAccess(ctx, name)
	}
	return err
}

func grantAccess(ctx context.Context, auth kv.AuthStore, name string) error {
	if _, err := auth.AddUser(ctx, kv.NewUser{Name: name, NoPassword: true}); err != nil {
		return err
	}
	if _, err := auth.AddRole(ctx, name); err != nil {
		return err
	}
	if _, err := auth.GrantPermission(ctx, name, kv.Permission{Access: kv.ReadWriteAccess, Key: []byte(name)}); err != nil {
		return err
	}
	_, err := auth.GrantRole(ctx, name, name)
	return err
}

// asUser identifies the caller as the server of p would.
func asUser(ctx context.Context, p *process, name string) context.Context {
	return kv.WithCaller(ctx, kv.Caller{User: name, AuthRevision: p.node.Load().Capabilities().Auth.Auth().Revision})
}

// checkNoAccess asks all members at once, because some have not yet applied the revocation.
func (c *client) checkNoAccess(ctx context.Context, name string) {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	var attempts sync.WaitGroup
	for _, p := range c.running() {
		writes, level := pick(c.rng, false, true), pick(c.rng, kv.Strong, kv.Leader)
		attempts.Go(func() {
			var err error
			if writes {
				_, err = kv.Put(asUser(ctx, p, name), p.node.Load(), name, "forbidden")
			} else {
				_, err = kv.Get(asUser(ctx, p, name), p.node.Load(), name, level)
			}
			if err == nil || errors.Is(err, kv.ErrKeyNotFound) {
				c.report.fail("%s still has access on %s after its revocation (write: %v)", name, p.machine.name, writes)
			}
			if kv.CodeOf(err) == kv.PermissionDenied {
				c.report.count(userRejected)
			}
		})
	}
	attempts.Wait()
}
