package search

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/concord-kv/concord/internal/member"
	"github.com/concord-kv/concord/kv"
)

// enableAuth creates the root token of the network clients.
func (c *cluster) enableAuth(ctx context.Context, n *member.Node) error {
	c.rootToken = kv.NewSecretToken()
	id, err := kv.ParseSecretToken(c.rootToken)
	if err != nil {
		return err
	}
	if _, _, err := n.Capabilities().AccessTokens.CreateToken(ctx, kv.NewAccessToken{ID: id, Roles: []string{"root"}}); err != nil {
		return err
	}
	_, err = n.Capabilities().Auth.EnableAuth(ctx)
	return err
}

// tokenUse is what a client has achieved with a token after the acknowledgement of its revocation.
type tokenUse struct {
	read, wrote bool
	// watched is true if a watch with the token has delivered a later write.
	watched bool
}

func (u tokenUse) check() error {
	if u != (tokenUse{}) {
		return fmt.Errorf("a revoked token still works: %+v", u)
	}
	return nil
}

// useToken creates a token, uses it, revokes it, and tries it again.
func (c *client) useToken(ctx context.Context, _ connection) error {
	ctx, cancel := context.WithTimeout(ctx, 30*time.Second)
	defer cancel()
	secret, key := kv.NewSecretToken(), fmt.Sprintf("token/%d", c.values.Add(1))
	id, err := kv.ParseSecretToken(secret)
	if err != nil {
		return err
	}
	token := kv.NewAccessToken{ID: id, Permissions: []kv.Permission{{Access: kv.ReadWriteAccess, Key: []byte(key)}}}
	if _, _, err := c.remote.CreateToken(ctx, token); err != nil {
		return err
	}
	owner := c.newNetworkClient(secret)
	defer owner.Close()
	var use tokenUse
	var watcher sync.WaitGroup
	watcher.Go(func() { use.watched = watchesValue(ctx, owner, key, "secret") })
	defer watcher.Wait()
	defer cancel()

	_, _ = kv.Put(ctx, owner, key, "permitted") // a member may not know the token yet
	sleep(ctx, upTo(c.rng, 6*time.Second))
	if _, err := c.remote.RevokeAccessToken(ctx, id); err != nil {
		return err
	}
	c.report.count("a token was revoked")
	_, _ = kv.Put(ctx, c.remote, key, "secret") // without this write, the watch has nothing to reveal
	_, err = kv.Get(ctx, owner, key, pick(c.rng, kv.Strong, kv.Leader))
	use.read = err == nil || errors.Is(err, kv.ErrKeyNotFound)
	_, err = kv.Put(ctx, owner, key, "forbidden")
	use.wrote = err == nil
	watcher.Wait()
	c.history.update(func() { c.history.tokens = append(c.history.tokens, use) })
	return nil
}

// watchesValue reports whether a watch delivers the value before it ends.
func watchesValue(ctx context.Context, s kv.Watcher, key, value string) bool {
	for batch := range s.Watch(ctx, kv.WatchRequest{Key: []byte(key)}) {
		for _, e := range batch.Events {
			if string(e.KV.Value) == value {
				return true
			}
		}
	}
	return false
}
