package main

import (
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/concord-kv/concord"
	"github.com/concord-kv/concord/client"
	"github.com/concord-kv/concord/internal/cli"
	"github.com/concord-kv/concord/internal/cli/cmdutil"
	"github.com/concord-kv/concord/internal/keys/keymirror"
	"github.com/concord-kv/concord/kv"
)

// startConsul returns the address of a server that responds like Consul with the given list of
// keys.
func startConsul(t *testing.T, keys string) string {
	consul := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("X-Consul-Index", "1")
		fmt.Fprint(w, keys)
	}))
	t.Cleanup(consul.Close)
	return consul.URL
}

// startFilled starts a new cluster whose keys are all from revision 2.
func startFilled(t *testing.T, keys int) (node *concord.Node, addr string, stop func()) {
	node, err := concord.Open(t.Context(), t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { node.Close() })
	var txn kv.Txn
	for i := range keys {
		txn.Success = append(txn.Success, kv.Op{Kind: kv.OpPut, Key: fmt.Append(nil, "k", i)})
	}
	if _, err := node.Txn(t.Context(), txn); err != nil {
		t.Fatal(err)
	}
	addr, stop = startServer(t, node)
	return node, addr, stop
}

func TestPagesAreFromOneCluster(t *testing.T) {
	t.Parallel()
	_, first, stopFirst := startFilled(t, 200)
	_, second, stopSecond := startFilled(t, 200)
	defer stopSecond()
	c, err := client.New(client.Config{Endpoints: []string{first, second}})
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	r := cmdutil.NewPrefixReader(c, nil, 0)
	_, err = r.Next(t.Context())
	stopFirst()
	if page, second := r.Next(t.Context()); err != nil || !errors.Is(second, keymirror.ErrReplaced) {
		t.Errorf("got the error %v, and then %d keys and %v; want %v", err, len(page.KVs), second, keymirror.ErrReplaced)
	}
}

type writerFunc func([]byte) (int, error)

func (f writerFunc) Write(p []byte) (int, error) { return f(p) }

// The cluster compacts the revision of a dump while its first write is blocked.
func TestDumpReadsAhead(t *testing.T) {
	t.Parallel()
	const keys = 5000
	node, addr, stop := startFilled(t, keys)
	defer stop()
	var out strings.Builder
	blocked := writerFunc(func(p []byte) (int, error) {
		if out.Len() == 0 {
			res, err := kv.Put(t.Context(), node, "later", "")
			if err == nil {
				_, err = node.Compact(t.Context(), res.Revision)
			}
			if err != nil {
				return 0, err
			}
		}
		return out.Write(p)
	})
	root := cli.NewRootCommand(cmdutil.Streams{Out: blocked, Err: t.Output()})
	root.SetArgs([]string{"dump", "-o", "jsonl", "--endpoints", addr, "--timeout", "1m"})
	if err := root.ExecuteContext(t.Context()); err != nil || strings.Count(out.String(), "\n") != keys {
		t.Errorf("got %d lines and %v, want %d", strings.Count(out.String(), "\n"), err, keys)
	}
}
