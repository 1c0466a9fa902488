package machine

import (
	"strings"
	"testing"
)

func TestNumberOfClusterNameBytes(t *testing.T) {
	for length, accepted := range map[int]bool{50: true, 51: false} {
		if _, err := new(machine).firstKeys(false, strings.Repeat("a", length)); (err == nil) != accepted {
			t.Errorf("name of %d bytes: got %v, want accepted: %v", length, err, accepted)
		}
	}
}
