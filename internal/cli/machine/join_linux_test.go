package machine

import (
	"io"
	"sync"
	"testing"
	"time"

	"github.com/concord-kv/concord/client"
	"github.com/concord-kv/concord/internal/cli/cmdutil"
	"github.com/concord-kv/concord/internal/daemon/backupsource"
	"github.com/concord-kv/concord/internal/setup"
	"github.com/concord-kv/concord/internal/setup/invitation"
	"github.com/concord-kv/concord/internal/setup/profile"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/test/harness/loopback"
	"github.com/concord-kv/concord/test/harness/poll"
)

// After a restore, a machine that joined after the backup runs its member without a valid token.
func TestJoinFailsAtOnceIfRunningMemberRejectsProfile(t *testing.T) {
	check := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	dir, std := t.TempDir(), cmdutil.Streams{Out: io.Discard, Err: io.Discard}
	t.Chdir(dir)
	t.Setenv("HOME", dir)
	t.Setenv("CONCORD_PROFILE_DIR", t.TempDir())
	t.Setenv("CONCORD_NO_MULTICAST", "true")
	t.Setenv("CONCORD_DNS_ADDR", "off")
	t.Setenv("CONCORD_GOSSIP_ADDR", "127.0.0.1:0")
	flags := NewJoinCommand(std).Flags()
	flags.String("cluster", "", "")
	check(flags.Parse([]string{"--cluster=prod", "--name=n1", "--client-addr=" + loopback.For(t), "--peer-addr=" + loopback.For(t)}))
	var member sync.WaitGroup
	t.Cleanup(member.Wait)
	member.Go(func() {
		if err := runInitStart(t.Context(), std, flags, dir, "", new(backupsource.Options)); err != nil && t.Context().Err() == nil {
			t.Error(err)
		}
	})
	file := setup.Layout{Dir: dir}.ProfileFile("prod")
	var token invitation.Token
	poll.Until(t, "the member creates a join token", func() bool {
		cfg, err := client.LoadProfile(file)
		if err != nil {
			return false
		}
		c, err := client.New(cfg)
		check(err)
		defer c.Close()
		token, err = invite(t.Context(), c, 1, time.Hour)
		return err == nil
	})

	m := &machine{Layout: setup.Layout{Dir: dir, Service: true}, std: std, flags: NewJoinCommand(std).Flags()}
	check(m.readSettings(true))
	own, err := profile.Load(file)
	check(err)
	own.Path = m.ProfileFile("prod")
	check(own.Save())
	check(m.renewKeys(t.Context(), &setup.State{Cluster: "prod"}, &token))

	own.Token = kv.NewSecretToken()
	check(own.Save())
	if err := m.renewKeys(t.Context(), &setup.State{Cluster: "prod"}, &token); kv.CodeOf(err) != kv.Exists {
		t.Errorf("got %v, want an error about the running member", err)
	}
}
