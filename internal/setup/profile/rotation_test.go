package profile

import (
	"testing"

	"github.com/concord-kv/concord/internal/storage/datadir"
)

// Under another name, the keys in a data directory would count as the data of a member.
func TestDataDirectoryKnowsRotatedKeys(t *testing.T) {
	if rotatedKeys != datadir.KeysDir {
		t.Errorf("the rotated keys are in %s, but package datadir expects %s", rotatedKeys, datadir.KeysDir)
	}
}
