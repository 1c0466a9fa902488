package daemon

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/concord-kv/concord"
	"github.com/concord-kv/concord/internal/daemon/process"
	"github.com/concord-kv/concord/internal/diagnosis/logged"
	"github.com/concord-kv/concord/internal/input/usererr"
	"github.com/concord-kv/concord/internal/layout/revokedkey"
	"github.com/concord-kv/concord/internal/member"
	"github.com/concord-kv/concord/internal/setup/certs"
	"github.com/concord-kv/concord/internal/sys/atomicfile"
	"github.com/concord-kv/concord/internal/text/textfile"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/server"
)

// RootTokenFileName is the file in the data directory that receives a generated root token.
const RootTokenFileName = "root.token"

// readRootToken returns the ID of the token in a file. It fails if other users can read the file.
func readRootToken(path string) (id kv.TokenID, err error) {
	if err := certs.CheckSecretFile(path); err != nil {
		return id, usererr.Usagef("root token: %w", err)
	}
	data, err := os.ReadFile(path)
	if err != nil {
		return id, fmt.Errorf("root token: %w", err)
	}
	if id, err = kv.ParseSecretToken(strings.Join(textfile.Lines(data), "\n")); err != nil {
		return id, usererr.Usagef("root token in %s: %w", path, err)
	}
	return id, nil
}

// authBootstrap enables authentication in a new cluster whose members run with --env
// prod.
type authBootstrap struct {
	node          *concord.Node
	dataDir       string
	file          string // --root-token-file; can be empty
	generatedFile string // for a token that this member creates
	log           *slog.Logger
	warned        bool // the log contains the message that the operator must act
}

const authRetryInterval = 100 * time.Millisecond

// run retries until authentication is enabled and the root token is valid, or the member stops.
func (f *authBootstrap) run(ctx context.Context) {
	tick := time.NewTicker(authRetryInterval)
	defer tick.Stop()
	for {
		done, err := f.step(ctx)
		if done {
			if err != nil && ctx.Err() == nil {
				f.log.Error(logged.RootTokenUnstored, "file", f.file, "error", err)
			}
			return
		}
		if err != nil && ctx.Err() == nil {
			f.log.Warn("failed to enable authentication; retrying", "error", err)
		}
		select {
		case <-ctx.Done():
			return
		case <-f.node.Done():
			return
		case <-tick.C:
		}
	}
}

// step makes one attempt to enable authentication. Only the leader can enable it.
func (f *authBootstrap) step(ctx context.Context) (done bool, err error) {
	if err := f.node.Ready(ctx); err != nil {
		return false, nil // no quorum
	}
	if f.node.Auth().Enabled {
		err := f.ensureRootToken(ctx)
		return kv.CodeOf(err) != kv.Unavailable, err
	}
	if s := f.node.Status(); s.Leader != s.Member || f.warned {
		return false, nil // another member is the leader, or the operator must act
	}
	id, path, created, err := f.rootToken()
	if err != nil {
		return false, err
	}
	enabled, err := f.node.Bootstrap(ctx, id)
	if err != nil {
		return false, err
	}
	// Check whether the root token works. The result of Bootstrap is not enough: an earlier call
	// whose response was lost may already have installed the token.
	_, unknown := f.node.TokenCaller(ctx, id)
	if unknown == nil {
		f.markUsed(id)
	}
	switch {
	case unknown == nil && path == f.generatedFile:
		f.log.Info("authentication enabled; the root token was written to this file: copy the token to a safe place, then delete the file",
			"file", path)
		return true, nil
	case unknown == nil:
		f.log.Info("authentication enabled with the token in --root-token-file", "file", path)
		return true, nil
	case created:
		err = os.Remove(path) // another member enabled authentication with its own token
	}
	if !enabled && !f.node.Auth().Enabled && !f.warned {
		f.warned = true
		f.log.Error("authentication is disabled, but users or tokens exist: with --env prod all requests are rejected; " +
			"start the members with --env dev, run 'concord auth enable', and start them with --env prod again")
	}
	return false, err
}

// ensureRootToken adds the token in f.file to the cluster, unless the cluster has or had it.
func (f *authBootstrap) ensureRootToken(ctx context.Context) error {
	if f.file == "" {
		return nil
	}
	id, err := readRootToken(f.file)
	if err != nil {
		return err
	}
	_, err = f.node.TokenCaller(ctx, id)
	if errors.Is(err, kv.ErrInvalidAuthToken) {
		err = f.addIfNew(ctx, id)
	}
	if err == nil {
		f.markUsed(id)
	}
	return err
}

// addIfNew makes an invalid token a root token, unless it is invalid because its access has ended.
func (f *authBootstrap) addIfNew(ctx context.Context, id kv.TokenID) error {
	_, err := f.node.Get(ctx, revokedkey.Of(id), kv.Strong)
	if err != nil && !errors.Is(err, kv.ErrKeyNotFound) {
		return err
	}
	revoked := err == nil
	known := member.Of(f.node).KnowsToken(id)
	if !revoked && !known && !f.wasUsed(id) {
		f.log.Warn("the token in --root-token-file does not exist in the cluster; adding it with the role root", "file", f.file, "token", id)
		return f.node.EnsureRootToken(ctx, id)
	}
	switch _, err := f.node.TokenCaller(ctx, id); {
	case !errors.Is(err, kv.ErrInvalidAuthToken):
		return err // nil if another member has just added the token
	case revoked:
		f.log.Warn(logged.RootTokenRevoked, "file", f.file, "token", id)
	default:
		f.log.Warn(logged.RootTokenExpired, "file", f.file, "token", id)
	}
	return nil
}

// usedFile returns the path of an empty file that records that the cluster has had a token. The
// cluster itself can forget that: clients can delete the keys of package revokedkey, and the list
// of expired tokens is limited.
func (f *authBootstrap) usedFile(id kv.TokenID) string {
	return filepath.Join(f.dataDir, fmt.Sprintf("used-token-%v-%v", f.node.Status().Cluster, id))
}

func (f *authBootstrap) wasUsed(id kv.TokenID) bool {
	_, err := os.Stat(f.usedFile(id))
	return err == nil
}

func (f *authBootstrap) markUsed(id kv.TokenID) {
	if f.wasUsed(id) {
		return
	}
	if err := atomicfile.ReplaceSecret(f.usedFile(id), nil); err != nil {
		f.log.Info("cannot record the use of the root token; the next start tries again", "error", err)
	}
}

// rootToken returns the root token from --root-token-file or from the data directory. If
// neither exists, it creates a token and writes it to the data directory.
func (f *authBootstrap) rootToken() (id kv.TokenID, path string, created bool, err error) {
	if f.file != "" {
		id, err = readRootToken(f.file)
		return id, f.file, false, err
	}
	id, err = readRootToken(f.generatedFile)
	if !errors.Is(err, fs.ErrNotExist) {
		return id, f.generatedFile, false, err
	}
	secret := kv.NewSecretToken()
	if err := atomicfile.ReplaceSecret(f.generatedFile, []byte(secret+"\n")); err != nil {
		return id, f.generatedFile, false, fmt.Errorf("write the root token: %w", err)
	}
	id, err = kv.ParseSecretToken(secret)
	return id, f.generatedFile, true, err
}

// authTask returns the task that enables authentication. It does nothing without --env prod.
func (s *Settings) authTask(node *concord.Node, log *slog.Logger) process.Task {
	f := &authBootstrap{
		node: node, dataDir: s.DataDir, log: log,
		file: s.Auth.RootTokenFile, generatedFile: filepath.Join(s.DataDir, RootTokenFileName),
	}
	return func(ctx context.Context, _ *server.Server) error {
		if s.prod() {
			f.run(ctx)
		}
		return nil
	}
}
