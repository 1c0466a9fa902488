package levels

import (
	"cmp"
	"errors"
	"fmt"
	"slices"

	"github.com/concord-kv/concord/kv"
)

// PreviousRelease is the oldest release whose members can run in one cluster with this program.
const PreviousRelease = "0.8.0"

var errEarlierRelease = errors.New("this program works only with members of " + PreviousRelease + " or later")

// CheckRelease returns an error if a member that runs the given version cannot be in one cluster
// with this program.
func CheckRelease(member, version string) error {
	if slices.Compare(numbersOf(version), numbersOf(PreviousRelease)) >= 0 {
		return nil
	}
	return kv.Errorf(kv.Unsupported, "member %s runs version %s, but %w; either upgrade all members to %s first, one at a time, "+
		"or stop all members before you start the first with this program",
		member, cmp.Or(version, "unknown"), errEarlierRelease, PreviousRelease)
}

// IsEarlierRelease reports whether err comes from [CheckRelease].
func IsEarlierRelease(err error) bool { return errors.Is(err, errEarlierRelease) }

// numbersOf returns the numbers of the version x.y.z.
func numbersOf(version string) []int {
	var x, y, z int
	_, _ = fmt.Sscanf(version, "%d.%d.%d", &x, &y, &z) // a missing number counts as 0
	return []int{x, y, z}
}
