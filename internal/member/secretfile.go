package member

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"os"
	"slices"
	"time"

	"github.com/concord-kv/concord/internal/cluster/secret"
	"github.com/concord-kv/concord/internal/member/keyhost"
	"github.com/concord-kv/concord/internal/member/peercall"
	"github.com/concord-kv/concord/internal/member/peertls"
	"github.com/concord-kv/concord/kv"
)

const (
	// secretPoll is how often the secret file is read.
	secretPoll = time.Second
	// secretGrace applies when a cluster secret is removed from the secret file. Connections that
	// use this secret stay open for this long, so that the other members have time to apply the
	// change and reconnect.
	secretGrace = 10 * time.Second
	// maxSecretFile limits how much of the secret file is read, in bytes.
	maxSecretFile = 64 << 10
)

// initSecurity reads the cluster secret, and sets up TLS between the members.
func (n *Node) initSecurity() (err error) {
	g, text := &n.cfg.Cluster, n.cfg.Cluster.Secret
	if g.SecretFile != "" {
		if text, err = readSecretFile(g.SecretFile); err != nil {
			return withCause(ErrNoSecret, kv.Errorf(kv.InvalidArgument, "cannot read the cluster secret: %w; use one secret on all members", err))
		}
	}
	server, client := n.cfg.PeerTLS.Server, n.cfg.PeerTLS.Client
	fromSecret := false
	if text != "" || g.SecretFile != "" {
		if n.keys, err = secret.NewRing(g.Name, text); err != nil {
			return kv.Errorf(kv.InvalidArgument, "%w", err)
		}
		if server == nil {
			server = n.keys.Server()
			client = n.keys.Client
			fromSecret = true
		}
	}
	n.peerTLS = peertls.New(server, client, fromSecret)
	return nil
}

// newKeyHost also connects n.Access to the result.
func (n *Node) newKeyHost() *keyhost.Host {
	host := &keyhost.Host{
		ID: n.id, Machine: n.machine, Path: n.path, Tokens: n, Members: n.Members, Caller: n.Caller, CallAddr: n.callPeer,
		Unit:          peercall.Unit(n.cfg.ElectionTimeout),
		Dial:          n.dialHost,
		Audit:         func(ctx context.Context, action, target, details string) { n.Audit(ctx, action, target, details) },
		UseSecretFile: func(path string) { n.secretFile.Store(&path) },
		Secrets: func() (ids []string, outdated int) {
			if n.keys == nil {
				return nil, 0
			}
			if n.cfg.PeerTLS.Server == nil {
				outdated = n.peerTLS.CountUnless(n.keys.Accepts)
			}
			return n.keys.IDs(), outdated
		},
	}
	n.Holdings = host.Holdings
	return host
}

func readSecretFile(path string) (string, error) {
	f, err := os.Open(path)
	if err != nil {
		return "", err
	}
	defer f.Close()
	data, err := io.ReadAll(io.LimitReader(f, maxSecretFile))
	if err != nil {
		return "", fmt.Errorf("read %s: %w", path, err)
	}
	return string(data), nil
}

// watchSecretFile regularly reloads the file with the cluster secrets. If a secret was removed, it
// closes the connections that use that secret, after a delay of secretGrace.
func (n *Node) watchSecretFile(ctx context.Context) {
	tick := time.NewTicker(cmp.Or(n.cfg.Hooks.SecretPoll, secretPoll))
	defer tick.Stop()
	closeOld := time.NewTimer(0)
	closeOld.Stop()
	defer closeOld.Stop()
	logged := "" // the last error, so that it is logged once
	for {
		select {
		case <-ctx.Done():
			return
		case <-closeOld.C:
			if n.cfg.PeerTLS.Server != nil {
				continue // the connections do not depend on the secret
			}
			if closed := n.peerTLS.CloseUnless(n.keys.Accepts); closed > 0 {
				n.log.Warn("closed connections of members that use a removed cluster secret", "connections", closed)
			}
		case <-tick.C:
			changed, err := n.reloadSecret()
			n.attempts.Record("the reload of the cluster secret", err)
			if err != nil && err.Error() != logged {
				n.log.Error("cannot reload the cluster secret; the previous secret stays in use", "error", err)
			}
			logged = ""
			if err != nil {
				logged = err.Error()
			}
			if changed {
				closeOld.Reset(secretGrace)
			}
		}
	}
}

// reloadSecret reads the secret file. If the secrets have changed, the member reconnects to the
// other members.
func (n *Node) reloadSecret() (changed bool, err error) {
	text, err := readSecretFile(*cmp.Or(n.secretFile.Load(), &n.cfg.Cluster.SecretFile))
	if err == nil {
		changed, err = n.keys.Set(text)
	}
	if err != nil || !changed {
		return false, err
	}
	ids := n.keys.IDs()
	n.log.Info("cluster secret changed; reconnecting to the other members", "used", ids[0], "accepted", ids)
	if n.discovery != nil {
		err = n.discovery.SetGossipKeys(n.keys.Gossip())
	}
	n.transport.Renew()
	return true, err
}

var errRetiredSecret = kv.Errorf(kv.FailedPrecondition, "the cluster has replaced the secret of this member, and a removed machine may "+
	"know it; give this member the current keys, for example with a new join token")

// checkSecret returns an error if a key rotation has retired the cluster secret that this member
// uses, which is the first in its list. The other secrets are not checked: during a rotation, the
// member must still accept the old secret.
func (n *Node) checkSecret() error {
	if n.keys != nil && slices.Contains(n.machine.RetiredKeys(), n.keys.Fingerprint()) {
		return errRetiredSecret
	}
	return nil
}

// endWhenSecretIsRetired stops the running member if the cluster has retired the member's secret.
// It calls checkSecret after each configuration change. The check at startup is not sufficient,
// because it sees only the snapshot and not the later log entries.
func (n *Node) endWhenSecretIsRetired(ctx context.Context) error {
	for {
		changed := n.machine.ConfigChanged()
		if err := n.checkSecret(); err != nil {
			return err
		}
		select {
		case <-ctx.Done():
			return nil
		case <-changed:
		}
	}
}
