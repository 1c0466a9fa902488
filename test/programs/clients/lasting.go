//go:build unix

package main

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"time"

	"github.com/concord-kv/concord/client"
	"github.com/concord-kv/concord/internal/keys/pager"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/service"
	"github.com/concord-kv/concord/test/harness/cluster"
)

// lasting is a failure that lasts until an operator repairs it. It affects all clients, so each of
// its trials has its own cluster, and no proxy.
type lasting struct {
	name    string
	members int
	// prepare is the first step of each trial. It can be nil.
	prepare       step
	begin, repair step
	// cause is a regular expression for the errors that the failure causes.
	cause string
}

var (
	oneFullDisk = lasting{name: "one full disk", members: 3, prepare: eventually(leadFromLast), begin: fillDisks(1)}
	fullDisks   = lasting{name: "all disks full", members: 3, begin: fillDisks(3), repair: emptyDisks, cause: "disk .* full"}
	alarm       = lasting{name: "alarm", members: 1, begin: raiseAlarm, repair: clearAlarm, cause: "no space left"}

	lostPermission = lasting{
		name: "lost permission", members: 1, prepare: restrictActor, begin: revokePermissions, repair: grantPermissions,
		cause: "permission denied",
	}
	revokedToken = lasting{
		name: "revoked token", members: 1, prepare: restrictActor, begin: revokeToken, repair: issueToken,
		cause: "(invalid|revoked|rejected).* token|token .*(invalid|revoked)",
	}
)

// apply gives the rows the cluster of the failure.
func (f lasting) apply(rows ...row) []row {
	for i := range rows {
		r := &rows[i]
		r.title = f.name + ": " + r.title
		r.members = f.members
		if f.prepare != nil {
			r.steps = append([]step{f.prepare}, r.steps...)
		}
	}
	return rows
}

// diskBytes is the size of the tmpfs of each member.
const diskBytes = 128 << 20

func (t *trial) disk(member int) string { return t.path(fmt.Sprint("disk", member+1)) }

func (t *trial) filler(member int) string { return filepath.Join(t.disk(member), "filler") }

// startCluster starts the trial's own members. The caller must call stopCluster, even after an
// error.
func (t *trial) startCluster(ctx context.Context) (err error) {
	t.Cluster, err = cluster.New(cluster.Config{
		Program: t.run.Program, Dir: t.path(""), Size: t.members, Flags: memberFlags, Proxy: t.withPeerProxy,
		Customize: func(i int, m *cluster.Member) { m.DataDir = filepath.Join(t.disk(i), "data") },
	})
	if err != nil {
		return err
	}
	for i := range t.members {
		if err := command("mount", "--mkdir", "-t", "tmpfs", "-o", fmt.Sprint("size=", diskBytes), "tmpfs", t.disk(i)); err != nil {
			return err
		}
	}
	return t.Start(ctx)
}

func (t *trial) stopCluster() {
	t.Close()
	for i := range t.members {
		_ = command("umount", t.disk(i)) // it may not be mounted, and it ends with the namespace
	}
}

// leadFromLast makes the first endpoint of the actor a follower.
func leadFromLast(ctx context.Context, t *trial) error {
	return errorOf(t.Client.ClusterMoveLeader(ctx, t.Members[t.members-1].Name))
}

// fillDisks fills the disks of the first n members. A member notices that only when its log needs
// another file, so the step also writes large values.
func fillDisks(n int) step {
	return eventually(func(ctx context.Context, t *trial) error {
		for i := range n {
			if err := fill(t.filler(i)); err != nil {
				return err
			}
		}
		err := t.checkFullDisks(ctx, n)
		if err != nil {
			value := make([]byte, 1<<20)
			_, _ = rand.Read(value) // never fails; the member cannot compress the value
			writing, cancel := context.WithTimeout(ctx, 2*time.Second)
			defer cancel()
			_, _ = kv.Put(writing, t.Client, "large", value) // the status shows the effect
		}
		return err
	})
}

// fill extends a file until its disk is full.
func fill(path string) error {
	f, err := os.OpenFile(path, os.O_CREATE|os.O_WRONLY|os.O_APPEND, 0o600)
	if err != nil {
		return err
	}
	defer f.Close()
	for block := make([]byte, 1<<20); err == nil; {
		_, err = f.Write(block)
	}
	if errors.Is(err, syscall.ENOSPC) {
		return nil
	}
	return err
}

func (t *trial) checkFullDisks(ctx context.Context, want int) error {
	status, err := t.Client.ClusterStatus(ctx)
	full := 0
	for _, m := range status.Members {
		if m.Report != nil && m.Disk.Full {
			full++
		}
	}
	return cmp.Or(err, expect("full disks", full, want))
}

func hasFullDisks(want int) step {
	return eventually(func(ctx context.Context, t *trial) error { return t.checkFullDisks(ctx, want) })
}

func emptyDisks(_ context.Context, t *trial) (err error) {
	for i := range t.members {
		err = errors.Join(err, os.Remove(t.filler(i)))
	}
	return err
}

// raiseAlarm raises the alarm that follows an exceeded storage quota.
func raiseAlarm(ctx context.Context, t *trial) error {
	body := strings.NewReader(`{"action": "ACTIVATE", "alarm": "NOSPACE"}`)
	request, err := http.NewRequestWithContext(ctx, http.MethodPost, "http://"+t.Endpoints()[0]+"/v3/maintenance/alarm", body)
	if err != nil {
		return err
	}
	response, err := http.DefaultClient.Do(request)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	return expect("status", response.StatusCode, http.StatusOK)
}

func clearAlarm(ctx context.Context, t *trial) error {
	cleared, err := t.Client.ClearAlarm(ctx, kv.Alarm{Type: kv.AlarmNoSpace})
	return cmp.Or(err, expect("cleared", cleared, true))
}

// restrictActor turns on authentication, and gives the actor a token with the role NAME.
func restrictActor(ctx context.Context, t *trial) error {
	return errors.Join(errorOf(t.Client.AddRole(ctx, t.name)), grantPermissions(ctx, t), issueToken(ctx, t), enableAuth(ctx, t))
}

// enableAuth turns on authentication, and gives the steps a root token.
func enableAuth(ctx context.Context, t *trial) error {
	root, err := t.createToken(ctx, "root", "root")
	if err != nil {
		return err
	}
	return errors.Join(errorOf(t.Client.EnableAuth(ctx)), t.Connect(client.Config{Token: root}))
}

func (t *trial) createToken(ctx context.Context, name, role string) (secret string, err error) {
	secret = kv.NewSecretToken()
	id, err := kv.ParseSecretToken(secret)
	if err == nil {
		_, _, err = t.Client.CreateToken(ctx, kv.NewAccessToken{ID: id, Name: name, Roles: []string{role}})
	}
	return secret, err
}

// issueToken replaces the token file of the actor.
func issueToken(ctx context.Context, t *trial) error {
	secret, err := t.createToken(ctx, t.name, t.name)
	if err != nil {
		return err
	}
	return errors.Join(os.WriteFile(t.path("token.new"), []byte(secret), 0o600), os.Rename(t.path("token.new"), t.path("token")))
}

func revokeToken(ctx context.Context, t *trial) error {
	return errorOf(t.Client.RevokeTokenByName(ctx, t.name))
}

// actorKeys returns the keys that the actor needs.
func (t *trial) actorKeys() []kv.Range {
	return []kv.Range{pager.Prefix(t.name), pager.Prefix(service.Prefix)}
}

func grantPermissions(ctx context.Context, t *trial) (err error) {
	for _, r := range t.actorKeys() {
		permission := kv.Permission{Access: kv.ReadWriteAccess, Key: r.Key, End: r.End}
		err = errors.Join(err, errorOf(t.Client.GrantPermission(ctx, t.name, permission)))
	}
	return err
}

func revokePermissions(ctx context.Context, t *trial) (err error) {
	for _, r := range t.actorKeys() {
		err = errors.Join(err, errorOf(t.Client.RevokePermission(ctx, t.name, r.Key, r.End)))
	}
	return err
}
