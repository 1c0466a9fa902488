package backupsource

import (
	"io"
	"slices"
	"testing"
	"time"

	"github.com/spf13/pflag"

	"github.com/concord-kv/concord/internal/backup/destination"
	"github.com/concord-kv/concord/internal/backup/series"
	"github.com/concord-kv/concord/kv"
)

func TestConcurrentCopySuppliesNoAccess(t *testing.T) {
	dir, start := t.TempDir(), time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC)
	store, err := destination.Open(dir, destination.Options{})
	if err != nil {
		t.Fatal(err)
	}
	add := func(cluster kv.ClusterID, branch int, hours ...time.Duration) {
		for i, hour := range hours {
			at := start.Add(hour * time.Hour)
			o := series.Object{Cluster: cluster, Branch: branch, Full: true, Last: uint64(i + 1), Term: 1, From: at, To: at}
			if err := store.Put(t.Context(), o.Name(), func(io.Writer) error { return nil }); err != nil {
				t.Fatal(err)
			}
		}
	}
	add(1, 0, 1, 5)   // the original
	add(1, 1, 3, 20)  // its copy, which still runs
	add(2, 0, 6, 9)   // the restored original
	add(2, 1, 10, 14) // the same after a return to old data
	add(2, 2, 11, 12) // a copy of that
	var o Options
	flags := pflag.NewFlagSet("", pflag.ContinueOnError)
	o.AddRestoreFlags(flags)
	if err := flags.Parse([]string{"--cluster-id", "1.0", "--at", "2026-01-01T02:00:00Z"}); err != nil {
		t.Fatal(err)
	}
	s, err := o.Select(t.Context(), Streams{Err: io.Discard}, "restore", dir)
	if err != nil {
		t.Fatal(err)
	}
	var got []string
	for _, r := range slices.Concat(s.later, s.following) {
		got = append(got, r.Series.ID())
	}
	if want := []string{"1.0", "2.1"}; !slices.Equal(got, want) {
		t.Errorf("the access comes from %v, want %v", got, want)
	}
}
