package start

import (
	"testing"

	"github.com/concord-kv/concord/internal/storage/memberfile"
)

func TestOriginCanBeSetAndCleared(t *testing.T) {
	file := WithOrigin(memberfile.File{ID: 1}, 7)
	if got := Origin(file); got != 7 {
		t.Errorf("the origin is %d, want 7", got)
	}
	if record := WithOrigin(file, 0).Bootstrap; record != nil {
		t.Errorf("the file keeps the bootstrap record %s", record)
	}
}
