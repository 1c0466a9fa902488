package memberfile

import (
	"errors"
	"reflect"
	"testing"

	"github.com/concord-kv/concord/internal/storage/vfs"
)

func TestFlippedBitNeverChangesBranches(t *testing.T) {
	const path = "/d/" + BranchesName
	want := Branches{
		Recoveries: []Recovery{{ID: 5, Member: 1, Removed: []uint64{2}, Addrs: []string{"b:2380"}}},
		Others:     []Other{{Member: 2, Name: "n2", Older: true}},
	}
	disk := new(vfs.Mem)
	if err := errors.Join(disk.MkdirAll("/d"), SaveBranches(disk, "/d", want)); err != nil {
		t.Fatal(err)
	}
	if got, err := LoadBranches(disk, "/d"); err != nil || !reflect.DeepEqual(got, want) {
		t.Fatalf("got %+v, %v; want %+v", got, err, want)
	}
	data, err := disk.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	for bit := range len(data) * 8 {
		data[bit/8] ^= 1 << (bit % 8)
		if err := disk.WriteFile(path, data); err != nil {
			t.Fatal(err)
		}
		got, err := LoadBranches(disk, "/d")
		if _, damaged := errors.AsType[*CorruptError](err); !damaged && !reflect.DeepEqual(got, want) {
			t.Fatalf("bit %d flipped: got %+v and error %v", bit, got, err)
		}
		data[bit/8] ^= 1 << (bit % 8)
	}
}

// Releases up to 0.4.0 write no checksum.
func TestBranchesWithoutChecksum(t *testing.T) {
	disk := new(vfs.Mem)
	if err := errors.Join(disk.MkdirAll("/d"), disk.WriteFile("/d/"+BranchesName, []byte(`{"keepable": true}`))); err != nil {
		t.Fatal(err)
	}
	if got, err := LoadBranches(disk, "/d"); err != nil || !got.Keepable {
		t.Errorf("got %+v, %v; want Keepable", got, err)
	}
}
