package registry

import "testing"

// Few machines permit the 65,536 descriptors with which a server reaches the upper bound.
func TestNumberOfProbes(t *testing.T) {
	for descriptors, want := range map[int]int{0: 64, 65_535: 1023, 65_536: 1024, 1 << 20: 1024} {
		if got := maxProbes(descriptors); got != want {
			t.Errorf("%d descriptors: got %d checks at once, want %d", descriptors, got, want)
		}
	}
}
