package etcdctl

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/concord-kv/concord/test/harness/cluster"
)

// TestUndo repairs a prefix that etcdctl has deleted and a wrong apply, each with one command.
// Before that, the old revisions are compacted, all members are restarted, and the member that
// serves the undo is replaced.
func TestUndo(t *testing.T) {
	p := &prod{T: t, dir: t.TempDir(), concord: cluster.ConcordFor(t), etcdctl: cluster.BuildFor(t, "etcdctl", ".", cluster.EtcdctlPackage)}
	c := p.newCluster(3, "--dns-addr", "off")
	concord := func(member int, args ...string) string {
		t.Helper()
		return p.must(p.concord, append(args, "--endpoints", p.members[member], "--timeout", "1m")...)
	}
	await := func(member int, want string, args ...string) {
		t.Helper()
		cluster.Until(t, fmt.Sprint(args, " prints ", want), func(context.Context) error {
			if out, err := p.run(p.concord, append(args, "--endpoints", p.members[member])...); err != nil || !strings.Contains(out, want) {
				return fmt.Errorf("%v: %s", err, out)
			}
			return nil
		})
	}
	apply := func(prefix, content string) {
		if err := os.WriteFile(filepath.Join(p.dir, "app.yaml"), []byte(content), 0o600); err != nil {
			t.Fatal(err)
		}
		concord(0, "apply", "-f", "app.yaml", "--prefix", prefix, "--prune")
	}
	dump := func(member int) string { return concord(member, "dump", "-o", "yaml") }
	p.start(c.Members...)
	await(0, "3 of 3 voters", "cluster", "status")

	apply("app/", "port: 80\nhost: db\n")
	apply("db/", "user: app\npool: 10\n")
	good := dump(0)
	before := time.Now().Format(time.RFC3339Nano)
	p.must(p.etcdctl, "--endpoints", p.members[1], "del", "--prefix", "db/")
	apply("app/", "port: 8000\ndebug: true\n")
	p.must(p.etcdctl, "--endpoints", p.members[0], "compact", "5") // by another author, or it would be the last change

	c.Kill()
	if err := os.RemoveAll(c.Members[2].DataDir); err != nil {
		t.Fatal(err)
	}
	p.start(c.Members[:2]...)
	await(0, "port", "ls")
	p.start(c.Members[2])
	await(2, "3 of 3 voters", "cluster", "status")
	await(2, "(anonymous)  grpc from 127.0.0.1\n  - db/pool: 10", "history", "--prefix", "db/")

	await(2, "app/port", "undo", "--dry-run") // needs the administrative records too
	concord(2, "undo")
	concord(2, "undo", "--prefix", "db/", "--at", before)
	for i := range 3 {
		if got := dump(i); got != good {
			t.Errorf("member %d: got\n%s\nwant\n%s", i, got, good)
		}
		if got, want := concord(i, "history"), concord(0, "history"); got != want {
			t.Errorf("history of member %d: got\n%s\nwant\n%s", i, got, want)
		}
	}
}
