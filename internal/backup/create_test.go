package backup

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"testing"

	"github.com/concord-kv/concord/internal/member/backups"
	"github.com/concord-kv/concord/internal/storage/snapshot"
)

// replacedSource reports several times that its snapshot was replaced.
type replacedSource struct {
	*member
	times int
}

func (f *replacedSource) SendTo(i uint64, w io.Writer) error {
	f.times--
	if f.times >= 0 {
		return fmt.Errorf("%w: index %d", snapshot.ErrNotFound, i)
	}
	return f.member.SendTo(i, w)
}

func TestCreateWithReplacedSnapshots(t *testing.T) {
	dir, _ := restoreNew(t, emptyBackup(t))
	n := startMember(t, dir)
	n.put(t, "a", "1", 0)
	var b bytes.Buffer
	if _, err := backups.Create(t.Context(), &b, &replacedSource{n, backups.MaxAttempts - 1}); err != nil {
		t.Error(err)
	}
	if _, err := Verify(&b); err != nil {
		t.Error(err)
	}
	if _, err := backups.Create(t.Context(), io.Discard, &replacedSource{n, backups.MaxAttempts}); !errors.Is(err, snapshot.ErrNotFound) {
		t.Errorf("Create = %v, want ErrNotFound", err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if _, err := backups.Create(ctx, io.Discard, n); !errors.Is(err, context.Canceled) {
		t.Errorf("Create = %v, want context canceled", err)
	}
}
