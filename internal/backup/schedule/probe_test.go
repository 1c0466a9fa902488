package schedule

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"strings"
	"testing"

	"github.com/concord-kv/concord/internal/backup/destination"
	"github.com/concord-kv/concord/kv"
)

// lockedStore neither overwrites nor deletes.
type lockedStore struct{ destination.Store }

func (lockedStore) Delete(context.Context, string) error { return fs.ErrPermission }

func (s lockedStore) Put(ctx context.Context, name string, write func(io.Writer) error) error {
	if old, err := s.Get(ctx, name); err == nil {
		return errors.Join(fs.ErrPermission, old.Close())
	}
	return s.Store.Put(ctx, name, write)
}

func TestProbeOfLockedStoreCanBeRepeated(t *testing.T) {
	store, err := destination.Open(t.TempDir(), destination.Options{})
	must(t, err)
	for range 2 {
		_, err := probe{store: lockedStore{store}, cluster: 1, object: "1/test/1-change"}.run(t.Context())
		must(t, err)
	}
}

func TestBucketOfOtherServerIsNotSoughtAtAWS(t *testing.T) {
	t.Setenv("AWS_ENDPOINT_URL_S3", "")
	t.Setenv("AWS_ENDPOINT_URL", "")
	for _, endpoint := range []string{"", "http://127.0.0.1:1"} {
		r := Runner{Open: func(location string) (destination.Store, error) {
			return destination.Open(location, destination.Options{Endpoint: endpoint})
		}}
		_, err := r.config(&kv.BackupSchedule{Destination: "s3://backups"}, true)
		if strings.Contains(fmt.Sprint(err), "not at AWS") != (endpoint == "") {
			t.Errorf("endpoint %q: %v", endpoint, err)
		}
	}
}
