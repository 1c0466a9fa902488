package concord_test

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/concord-kv/concord"
	"github.com/concord-kv/concord/concordtest"
	"github.com/concord-kv/concord/internal/member/testhooks"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/test/harness/logtest"
	"github.com/concord-kv/concord/test/harness/poll"
)

func noError(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func TestClusterOptionNeverOpensASingleStore(t *testing.T) {
	secretFile := filepath.Join(t.TempDir(), "secret")
	noError(t, os.WriteFile(secretFile, []byte(concord.NewSecret()), 0o600))
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	noError(t, err)
	defer listener.Close()
	for name, option := range map[string]concord.Option{
		"Cluster":      concord.Cluster(""),
		"Secret":       concord.Secret(concord.NewSecret()),
		"SecretFile":   concord.SecretFile(secretFile),
		"Peers":        concord.Peers("127.0.0.1:0", nil),
		"empty Peers":  concord.Peers("", nil),
		"PeerListener": concord.PeerListener(listener),
		"PeerTLS":      concord.PeerTLS(new(tls.Config), func() *tls.Config { return nil }),
		"ClusterToken": concord.ClusterToken("token"),
		"JoinExisting": concord.JoinExisting(),
		"Rejoin":       concord.Rejoin(),
		"NeverVote":    concord.NeverVote(),
	} {
		n, err := concord.Open(within(t, 5*time.Second), t.TempDir(), option)
		if err == nil {
			noError(t, n.Close())
		}
		if kv.CodeOf(err) != kv.InvalidArgument {
			t.Errorf("%s: got %v, want an invalid argument", name, err)
		}
	}
}

func within(t *testing.T, d time.Duration) context.Context {
	ctx, cancel := context.WithTimeout(t.Context(), d)
	t.Cleanup(cancel)
	return ctx
}

func TestEventualReadAfterRestart(t *testing.T) {
	dir := t.TempDir()
	for round := range 5 {
		env := new(testhooks.Environment)
		n, err := concord.Open(testhooks.NewContext(t.Context(), env), dir, concord.Timing(0, time.Minute))
		noError(t, err)
		if round > 0 {
			if _, err := n.Get(t.Context(), fmt.Sprint(round-1), kv.Eventual); err != nil {
				t.Errorf("start %d: got %v, want the key of the previous run", round, err)
			}
		}
		_, err = n.Put(t.Context(), fmt.Sprint(round), "v")
		noError(t, err)
		if round%2 == 1 {
			noError(t, env.Member.Kill()) // the commit index of the put is not stored
		}
		noError(t, n.Close())
	}
}

func TestChangedWorkingDirectory(t *testing.T) {
	home := t.TempDir()
	t.Chdir(home)
	secret := concord.NewSecret()
	noError(t, os.WriteFile("secret", []byte(secret), 0o600))
	noError(t, os.WriteFile("seeds", nil, 0o600))
	logFile, err := os.Create("log")
	noError(t, err)
	defer logFile.Close()
	n, err := concord.Open(t.Context(), "data", concord.SecretFile("secret"), concord.SnapshotEvery(1),
		concord.Logger(slog.New(slog.NewTextHandler(logFile, nil))),
		concord.Cluster("c", concord.Size(1), concord.ListenFirst(time.Millisecond), concord.JoinFile("seeds"),
			concord.NoMulticast(), concord.Listen("127.0.0.1:0"), concord.Gossip("127.0.0.1:0")))
	noError(t, err)
	defer n.Close()

	t.Chdir(t.TempDir())
	_, err = n.Put(t.Context(), "k", strings.Repeat("v", 1<<16))
	noError(t, err)
	noError(t, n.Backup(t.Context(), io.Discard))
	noError(t, os.WriteFile(filepath.Join(home, "secret"), []byte(secret+"\n"+concord.NewSecret()), 0o600))
	logged := func() string {
		text, _ := os.ReadFile(filepath.Join(home, "log"))
		return string(text)
	}
	poll.Until(t, "the member reads its secret again", func() bool { return strings.Contains(logged(), "cluster secret") })
	noError(t, n.Close())
	if strings.Contains(logged(), "no such file") {
		t.Errorf("the member has missed a file:\n%s", logged())
	}
}

func TestOpenRefusesDirectoriesOfTheApplication(t *testing.T) {
	for _, name := range []string{"history/state.json", "replaced/order", "recover/order", "diagnosis/running", "reserve"} {
		dir := filepath.Join(t.TempDir(), "data")
		path := filepath.Join(dir, name)
		noError(t, os.MkdirAll(filepath.Dir(path), 0o700))
		noError(t, os.WriteFile(path, []byte("mine"), 0o600))
		for range 2 { // the first attempt must not make the directory look like that of a member
			n, err := concord.Open(t.Context(), dir)
			if err == nil {
				noError(t, n.Close())
			}
			if kv.CodeOf(err) != kv.FailedPrecondition {
				t.Errorf("%s: got %v, want a refusal", name, err)
			}
		}
		if data, err := os.ReadFile(path); string(data) != "mine" {
			t.Errorf("%s: got %.10q, %v; want the file of the application", name, data, err)
		}
	}
}

func TestBlockedLoggerStopsNoMember(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := concordtest.Start(t, 3, concord.Logger(logtest.Blocked(t)))
		c.WaitReady()
		leader := c.Leader()
		noError(t, c.Node(leader).Close())
		time.Sleep(5 * time.Second)
		_, err := c.Node((leader+1)%3).Put(t.Context(), "k", "v")
		noError(t, err)
	})
}

func TestReadyFailsWhileDataIsDisputed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := concordtest.Start(t, 3).Node(0)
		_, err := n.SetAlarm(t.Context(), kv.Alarm{Type: kv.AlarmCorrupt}, true)
		noError(t, err)
		if err := n.Ready(t.Context()); !errors.Is(err, kv.ErrCorrupt) {
			t.Errorf("got %v, want %v", err, kv.ErrCorrupt)
		}
	})
}
