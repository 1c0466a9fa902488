package memberfile

import (
	"bytes"
	"encoding/json"
	"errors"
	"io/fs"
	"os"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/concord-kv/concord/internal/storage/vfs"
	"github.com/concord-kv/concord/test/harness/crashpoint"
)

var sample = File{ID: 0xfedcba9876543210, Name: "n1", ClusterID: 1 << 63, StartCount: 3, Bootstrap: json.RawMessage(`{"phase":"founded","seq":2}`)}

func TestSaveAndLoad(t *testing.T) {
	mem := new(vfs.Mem)
	if err := mem.MkdirAll("/d"); err != nil {
		t.Fatal(err)
	}
	if _, err := Load(mem, "/d"); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("Load without a file returned %v, want ErrNotExist", err)
	}
	for _, want := range []File{{ID: 1}, sample} {
		if err := Save(mem, "/d", want); err != nil {
			t.Fatal(err)
		}
		got, err := Load(mem, "/d")
		var a, b bytes.Buffer
		if len(want.Bootstrap) > 0 {
			json.Compact(&a, got.Bootstrap)
			json.Compact(&b, want.Bootstrap)
		}
		want.Format, want.Checksum, want.Bootstrap, got.Bootstrap = Format, got.Checksum, nil, nil
		if err != nil || !reflect.DeepEqual(got, want) || a.String() != b.String() {
			t.Errorf("got %+v with bootstrap state %s, want %+v with %s; error %v", got, &a, want, &b, err)
		}
	}
	if err := Save(mem, "/d", File{}); err == nil {
		t.Error("Save accepted a file without a member ID")
	}
}

// TestFieldNames loads a file with all fields, as the first release wrote it. The names
// in the file must never change.
func TestFieldNames(t *testing.T) {
	want := File{Format: 1, ID: 1, Name: "n1", ClusterID: 2, ClusterName: "prod", Left: true, DataMismatch: true,
		LogLost: true, StartCount: 3, ReadLease: true, Bootstrap: json.RawMessage("4"), Checksum: 90844502}
	got, err := parse("x", []byte(`{
  "format": 1,
  "id": "1",
  "name": "n1",
  "cluster": "2",
  "group": "prod",
  "left": true,
  "divergent": true,
  "lost": true,
  "incarnation": 3,
  "read_lease": true,
  "founding": 4,
  "checksum": 90844502
}
`))
	if err != nil || !reflect.DeepEqual(got, want) {
		t.Errorf("got %+v, %v; want %+v", got, err, want)
	}
}

func TestSaveOnDisk(t *testing.T) {
	dir := t.TempDir()
	if err := Save(vfs.OS(), dir, sample); err != nil {
		t.Fatal(err)
	}
	if f, err := Load(vfs.OS(), dir); err != nil || f.ID != sample.ID {
		t.Errorf("Load returned %+v, %v; want ID %x", f, err, sample.ID)
	}
	if names, err := vfs.OS().ReadDir(dir); err != nil || !slices.Equal(names, []string{Name, "reserve"}) {
		t.Errorf("files after Save: %v, %v; want %s and reserve", names, err, Name)
	}
}

// TestFlippedBitIsDetected flips each bit of the file. Load must reject the file, so
// that no member gets a wrong identity.
func TestFlippedBitIsDetected(t *testing.T) {
	sample := sample
	sample.Format = Format
	good, err := sample.encode()
	if err != nil {
		t.Fatal(err)
	}
	for bit := range len(good) * 8 {
		bad := bytes.Clone(good)
		bad[bit/8] ^= 1 << (bit % 8)
		var corrupt *CorruptError
		if f, err := parse("x", bad); !errors.As(err, &corrupt) {
			t.Errorf("bit %d flipped: got %+v and error %v", bit, f, err)
		}
	}
	for n := range good {
		if _, err := parse("x", good[:n]); err == nil {
			t.Errorf("the file was accepted although it was truncated to %d bytes", n)
		}
	}
}

func TestNewerFormat(t *testing.T) {
	var format *FormatError
	_, err := parse("/d/member.json", []byte(`{"format":7,"anything":[]}`))
	if !errors.As(err, &format) || format.Format != 7 || !strings.Contains(err.Error(), "/d/member.json has data format 7") {
		t.Errorf("got error %v, want a FormatError for format 7", err)
	}
}

func TestNewerFormatWithTheSameFields(t *testing.T) {
	newer := sample
	newer.Format = Format + 1
	b, err := newer.encode()
	if err != nil {
		t.Fatal(err)
	}
	var format *FormatError
	if _, err := parse("x", b); !errors.As(err, &format) {
		t.Errorf("got error %v, want a FormatError", err)
	}
}

func TestCheckCluster(t *testing.T) {
	if err := (File{}).CheckCluster("d", "the snapshot", 5); err != nil {
		t.Error(err)
	}
	if err := (File{ClusterID: 5}).CheckCluster("d", "the snapshot", 5); err != nil {
		t.Error(err)
	}
	err := (File{ClusterID: 0xaa}).CheckCluster("d", "the snapshot", 0xbb)
	var wrong *ClusterError
	if !errors.As(err, &wrong) || !strings.Contains(err.Error(), "cluster aa, but the snapshot to cluster bb") {
		t.Errorf("got error %v, want a ClusterError", err)
	}
}

func TestCrashDuringSave(t *testing.T) {
	for _, canExchange := range []bool{false, true} {
		crashpoint.Each(t, 10, func(t *testing.T, disk *crashpoint.Disk) {
			disk.CanExchange = canExchange
			if err := errors.Join(disk.MkdirAll("/d"), Save(disk, "/d", File{ID: 1, StartCount: 1})); err != nil {
				t.Fatal(err)
			}
			saved := uint64(1)
			disk.Interrupt(func() {
				for saved < 3 && Save(disk, "/d", File{ID: 1, StartCount: saved + 1}) == nil {
					saved++
				}
			})
			if f, err := Load(disk, "/d"); err != nil || f.StartCount < saved || f.StartCount > saved+1 {
				t.Fatalf("got %+v and %v after version %d was saved", f, err, saved)
			}
		})
	}
}

// TestSaveOnFullDisk saves the file repeatedly on a disk without free space.
func TestSaveOnFullDisk(t *testing.T) {
	mem := &vfs.Mem{Capacity: 4 << 20}
	if err := mem.MkdirAll("/d"); err != nil {
		t.Fatal(err)
	}
	if err := Save(mem, "/d", File{ID: 1, StartCount: 1}); err != nil {
		t.Fatal(err)
	}
	other, err := mem.OpenFile("/d/other", os.O_RDWR|os.O_CREATE)
	if err != nil {
		t.Fatal(err)
	}
	for size := int64(0); err == nil; size += 4096 {
		_, err = other.WriteAt(make([]byte, 4096), size)
	}
	for start := uint64(2); start < 5; start++ {
		if err := Save(mem, "/d", File{ID: 1, StartCount: start}); err != nil {
			t.Fatalf("start %d: %v", start, err)
		}
		if f, err := Load(mem, "/d"); err != nil || f.StartCount != start {
			t.Fatalf("start count %d, error %v, want %d", f.StartCount, err, start)
		}
	}
}

func FuzzParse(f *testing.F) {
	b, _ := sample.encode()
	f.Add(b)
	f.Add([]byte(`{"format":2}`))
	f.Fuzz(func(t *testing.T, b []byte) {
		if got, err := parse("x", b); err == nil {
			if again, err := got.encode(); err != nil || !bytes.Equal(again, b) {
				t.Errorf("parsing and encoding changed %q to %q, error %v", b, again, err)
			}
		}
	})
}

// Older releases reject a file with an unknown field. They must do so after a loss of entries, and
// only then.
func TestOlderReleasesCannotClearALoss(t *testing.T) {
	mem := new(vfs.Mem)
	for _, lost := range []bool{true, false} {
		if err := Save(mem, "/", File{ID: 1, LogLost: lost, LossIsFinal: !lost}); err != nil {
			t.Fatal(err)
		}
		data, err := mem.ReadFile("/" + Name)
		if err != nil || bytes.Contains(data, []byte(`"lost_final"`)) != lost {
			t.Errorf("LogLost %v: %s, %v", lost, data, err)
		}
	}
}

// If member.json is damaged, the previous version decides whether the member may discard its data
// without an operator.
func TestPreviousVersionProtectsUniqueData(t *testing.T) {
	disk := &vfs.Mem{CanExchange: true}
	err := errors.Join(disk.MkdirAll("/d"), Save(disk, "/d", File{ID: 1}), Save(disk, "/d", File{ID: 1, DataMismatch: true}))
	if err != nil {
		t.Fatal(err)
	}
	if previous, err := LoadPrevious(disk, "/d"); err != nil || !previous.DataMismatch {
		t.Errorf("got %+v, %v; want DataMismatch", previous, err)
	}
}

func TestReasonOfMismatch(t *testing.T) {
	for _, c := range []struct{ wrongData, conflict bool }{{true, false}, {false, true}, {true, true}} {
		disk := new(vfs.Mem)
		check := func(when string, wrongData, conflict bool, err error) {
			t.Helper()
			got, loadErr := Load(disk, "/d")
			if err := errors.Join(err, loadErr); err != nil || got.MayHave(WrongData) != wrongData || got.MayHave(Conflict) != conflict {
				t.Errorf("%+v, %s: got %+v, %v; want wrong data %v and conflict %v", c, when, got, err, wrongData, conflict)
			}
		}
		f := File{ID: 1}
		f.SetMismatch(c.wrongData, c.conflict)
		check("saved", c.wrongData, c.conflict, errors.Join(disk.MkdirAll("/d"), Save(disk, "/d", f)))

		released := File{Format: Format, ID: 1, DataMismatch: true}
		want, _ := released.encode()
		if got, _ := disk.ReadFile("/d/" + Name); !bytes.Equal(got, want) {
			t.Errorf("%+v: version 0.5.0 needs %s, got %s", c, want, got)
		}
		released.StartCount++
		check("after a run of version 0.5.0", true, true, replace(disk, "/d", released))
		check("without the reason", true, true, errors.Join(Save(disk, "/d", f), disk.Remove("/d/"+ReasonName)))
		check("ended", false, false, errors.Join(Save(disk, "/d", f), Save(disk, "/d", File{ID: 1})))
	}
}

// The reason of a conflict that has ended must not hide a later quarantine.
func TestInterruptedSaveKeepsNoOldReason(t *testing.T) {
	crashpoint.EachOnce(t, 10, func(t *testing.T, disk *crashpoint.Disk) {
		err := errors.Join(disk.MkdirAll("/d"), Save(disk, "/d", File{ID: 1, DataMismatch: true, Reason: Conflict}),
			Save(disk, "/d", File{ID: 1}))
		if err != nil {
			t.Fatal(err)
		}
		disk.Interrupt(func() { err = Save(disk, "/d", File{ID: 1, DataMismatch: true, Reason: WrongData}) })
		got, loadErr := Load(disk, "/d")
		isUnchanged := err != nil && !got.DataMismatch
		isSafe := isUnchanged || got.MayHave(WrongData)
		if loadErr != nil || !isSafe {
			t.Errorf("got %+v, %v after Save has returned %v", got, loadErr, err)
		}
	})
}
