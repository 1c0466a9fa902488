package daemon

import (
	"log/slog"
	"os"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"

	"github.com/concord-kv/concord"
	"github.com/concord-kv/concord/concordtest"
	"github.com/concord-kv/concord/internal/layout/revokedkey"
	"github.com/concord-kv/concord/kv"
)

// A script can wait for the file, and a crash can interrupt its write.
func TestGeneratedRootTokenIsNeverIncomplete(t *testing.T) {
	for range 50 {
		f := &authBootstrap{generatedFile: filepath.Join(t.TempDir(), RootTokenFileName)}
		written := make(chan error, 1)
		go func() {
			_, _, _, err := f.rootToken()
			written <- err
		}()
		for len(written) == 0 {
			if data, err := os.ReadFile(f.generatedFile); err == nil && len(data) == 0 {
				t.Error("the file is empty")
				break
			}
		}
		if err := <-written; err != nil || t.Failed() {
			t.Fatal(err)
		}
	}
}

func TestRootTokenFileRevivesNoToken(t *testing.T) {
	for name, c := range map[string]struct {
		label string
		role  string
		ttl   time.Duration
		// inFile is true if the member has started with the token while it was valid.
		inFile, revoked, keysDeleted bool
	}{
		"revoked with a TTL":  {role: kv.RootName, ttl: time.Hour, revoked: true},
		"expired":             {role: kv.RootName, ttl: time.Second},
		"expired in the file": {role: kv.RootName, ttl: time.Second, inFile: true},
		"join-ci, revoked":    {label: "join-ci", role: kv.RootName, ttl: time.Hour, revoked: true},
		"join-ci, expired":    {label: "join-ci", role: kv.RootName, ttl: time.Second},
		"not root":            {role: kv.BackupRole, inFile: true, revoked: true},
		"keys deleted":        {role: kv.RootName, inFile: true, revoked: true, keysDeleted: true},
	} {
		synctest.Test(t, func(t *testing.T) {
			must := func(_ any, err error) {
				t.Helper()
				if err != nil {
					t.Fatalf("%s: %v", name, err)
				}
			}
			ctx, node := t.Context(), concordtest.Start(t, 1).Node(0)
			s := &Settings{Env: "prod", DataDir: t.TempDir()}
			s.Auth.RootTokenFile = filepath.Join(t.TempDir(), "token")
			worksAfterStart := func(secret string) bool {
				must(nil, os.WriteFile(s.Auth.RootTokenFile, []byte(secret), 0o600))
				must(nil, s.authTask(node, slog.New(slog.DiscardHandler))(ctx, nil))
				return node.Authorize(concord.WithToken(ctx, secret), kv.AnyUser) == nil
			}
			must(node.Bootstrap(ctx, kv.TokenID{1}))
			secret := kv.NewSecretToken()
			id, _ := kv.ParseSecretToken(secret)
			_, _, err := node.CreateToken(ctx, kv.NewAccessToken{ID: id, Name: c.label, Roles: []string{c.role}, TTL: c.ttl})
			must(nil, err)
			if c.inFile && !worksAfterStart(secret) {
				t.Fatalf("%s: the valid token does not work", name)
			}
			if c.revoked {
				must(node.RevokeAccessToken(ctx, id))
			}
			if c.keysDeleted {
				must(node.Delete(ctx, revokedkey.Of(id)))
			}
			time.Sleep(5 * time.Second)
			if worksAfterStart(secret) {
				t.Errorf("%s: the token works again", name)
			}
			if !worksAfterStart(kv.NewSecretToken()) {
				t.Errorf("%s: a new token does not work", name)
			}
		})
	}
}
