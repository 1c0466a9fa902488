package backup

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"testing"

	"github.com/concord-kv/concord"
	"github.com/concord-kv/concord/internal/cli/cmdutil"
	"github.com/concord-kv/concord/kv"
)

func TestDumpPrintsEachKeyOnce(t *testing.T) {
	node, err := concord.Open(t.Context(), t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	defer node.Close()
	const count = 2*dumpPage + 1
	var txn kv.Txn
	for i := range count {
		txn.Success = append(txn.Success, kv.Op{Kind: kv.OpPut, Key: fmt.Appendf(nil, "app/%04d", i)})
	}
	var file, out bytes.Buffer
	ready := node.Ready(t.Context())
	_, err = node.Txn(t.Context(), txn)
	cmd := newBackupDumpCommand(cmdutil.Streams{In: &file, Out: &out, Err: io.Discard})
	cmd.SetArgs([]string{"-"})
	if err := errors.Join(ready, err, node.Backup(t.Context(), &file), cmd.Execute()); err != nil {
		t.Fatal(err)
	}
	lines := slices.Collect(strings.Lines(out.String()))
	for i, line := range lines {
		if !strings.Contains(line, fmt.Sprintf(`"app/%04d"`, i)) {
			t.Fatalf("line %d is %s", i, line)
		}
	}
	if len(lines) != count {
		t.Errorf("got %d lines, want %d", len(lines), count)
	}
}
