package backupsource

import (
	"bytes"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/concord-kv/concord/internal/backup/series"
)

func TestSelectionInDestination(t *testing.T) {
	dir, start := t.TempDir(), time.Date(2020, 1, 1, 0, 0, 0, 0, time.UTC)
	for branch, index := range []uint64{90, 5} {
		o := series.Object{Cluster: 0xabc, Branch: branch, Full: true, Last: index, To: start.Add(time.Duration(branch) * time.Hour)}
		file := filepath.Join(dir, o.Name())
		if err := os.MkdirAll(filepath.Dir(file), 0o700); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(file, nil, 0o600); err != nil {
			t.Fatal(err)
		}
	}
	id := series.Object{Cluster: 0xabc}.Cluster.String()
	for _, c := range []struct {
		below, cluster string
		at             time.Time
		want           string
	}{
		{want: id + ".1 in"},
		{cluster: id, want: id + ".1 in"},
		{cluster: id + ".0", want: "does not continue"},
		{at: start, want: "does not continue"},
		{at: start.Add(70 * time.Minute), want: "10m before --at"},
		{cluster: id + ".2", want: "has no backups of cluster"},
		{cluster: id + ".", want: "invalid value"},
		{below: id, want: "inside the destination " + dir},
		{below: id + "/full", want: "inside the destination " + dir},
	} {
		var out bytes.Buffer
		opts := Options{cluster: c.cluster}
		if _, count, err := opts.OpenSeries(t.Context(), Streams{Err: &out}, "verify", filepath.Join(dir, c.below), c.at); err != nil {
			out.WriteString(err.Error())
		} else {
			count.End()
		}
		if !strings.Contains(out.String(), c.want) {
			t.Errorf("%+v: got %q", c, &out)
		}
	}
}

// Branch 1 belongs to a copy, after which the original has continued in branch 2.
func TestWarningNamesOnlyTheNextBranch(t *testing.T) {
	var b series.Branches
	for branch, index := range []uint64{90, 5, 91} {
		b = append(b, &series.Series{Branch: branch, Fulls: []series.Object{{Full: true, Last: index}}})
	}
	var out bytes.Buffer
	WarnAboutBranch(&out, b, b[0])
	WarnAboutBranch(&out, b, b[2])
	if got := out.String(); !strings.Contains(got, b[1].ID()) || strings.Contains(got, b[2].ID()) {
		t.Errorf("got %q, want only a warning about %s", got, b[1].ID())
	}
}
