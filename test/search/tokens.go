package search

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/concord-kv/concord/internal/member"
	"github.com/concord-kv/concord/kv"
)

// enableAuth enables authentication, and creates the access token with the role root that the
// network clients use.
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

// tokenUse records which kinds of requests wrongly succeeded with an expired or revoked access
// token. If the cluster works correctly, all fields are false.
type tokenUse struct {
	read, wrote bool
	// watched is true if a watch kept working after its token became invalid: it stayed open, or
	// delivered a later write.
	watched bool
}

func (u tokenUse) check() error {
	if u != (tokenUse{}) {
		return fmt.Errorf("a revoked token still works: %+v", u)
	}
	return nil
}

// useToken creates an access token, uses it, and revokes it or lets it expire. It then records
// whether the token still works.
func (c *client) useToken(ctx context.Context, _ connection) error {
	ctx, cancel := context.WithTimeout(ctx, 30*time.Second)
	defer cancel()
	secret, key := kv.NewSecretToken(), fmt.Sprintf("token/%d", c.values.Add(1))
	id, err := kv.ParseSecretToken(secret)
	if err != nil {
		return err
	}
	token := kv.NewAccessToken{ID: id, Permissions: []kv.Permission{{Access: kv.ReadWriteAccess, Key: []byte(key)}}}
	ending := tokenRevoked
	if pick(c.rng, false, false, true) {
		token.TTL = time.Second + upTo(c.rng, 5*time.Second)
		ending = tokenExpired
	}
	if _, _, err := c.remote.CreateToken(ctx, token); err != nil {
		return err
	}
	owner := c.newNetworkClient(secret)
	defer owner.Close()
	if _, err := kv.Put(ctx, owner, key, "permitted"); err != nil {
		return err
	}
	watchCtx, endWatch := context.WithCancel(context.Background())
	defer endWatch()
	watched := make(chan bool, 1)
	go func() { watched <- watchesValue(watchCtx, owner, key, "secret") }()

	if err := c.endToken(ctx, token); err != nil {
		return err
	}
	_, _ = kv.Put(ctx, c.remote, key, "secret") // without this write, the watch has nothing to reveal
	var use tokenUse
	_, err = kv.Get(ctx, owner, key, pick(c.rng, kv.Strong, kv.Leader))
	use.read = err == nil || errors.Is(err, kv.ErrKeyNotFound)
	_, err = kv.Put(ctx, owner, key, "forbidden")
	use.wrote = err == nil
	if kv.CodeOf(err) == kv.Unauthenticated {
		c.report.count(ending)
	}
	if use.wrote || kv.CodeOf(err) == kv.Unauthenticated {
		use.watched = outlivesToken(watched, owner, key)
	}
	c.history.update(func() { c.history.tokens = append(c.history.tokens, use) })
	return nil
}

func (c *client) endToken(ctx context.Context, token kv.NewAccessToken) error {
	if token.TTL > 0 {
		time.Sleep(token.TTL + time.Second)
		return nil
	}
	sleep(ctx, upTo(c.rng, 6*time.Second))
	_, err := c.remote.RevokeAccessToken(ctx, token.ID)
	return err
}

// outlivesToken reports whether a watch kept working after its access token became invalid.
func outlivesToken(watched <-chan bool, owner kv.KV, key string) bool {
	select {
	case result := <-watched:
		// The watch has ended. It reports true if it delivered a value that was written after its
		// token became invalid.
		return result
	case <-time.After(90 * time.Second):
	}
	// The watch is still open. That is a bug if the cluster already rejects reads with the same
	// token.
	ctx, cancel := context.WithTimeout(context.Background(), requestTimeout)
	defer cancel()
	_, err := kv.Get(ctx, owner, key, kv.Strong)
	return kv.CodeOf(err) == kv.Unauthenticated // otherwise a disaster has ended all members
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
