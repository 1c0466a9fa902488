package levels

import (
	"errors"
	"strings"
	"testing"

	"github.com/concord-kv/concord/kv"
)

func TestCheckRaise(t *testing.T) {
	// Each word is a voter (v) or a learner (l). "?" marks an outdated entry of a silent member,
	// and a version an outdated entry of a member that responds.
	for cluster, want := range map[string]error{
		"v v v":               nil,
		"v v v?":              nil,
		"v0.9.0 v0.8.0 v?":    nil,
		"v l? l?":             nil,
		"v v? v?":             errUnknownMajority,
		"v v?":                errUnknownMajority,
		"v v? v? l l":         errUnknownMajority,
		"v v v0.6.0":          errEarlierRelease,
		"v v v l0.1.0":        errEarlierRelease,
		"v0.9.0 v0.7.0 v?":    errEarlierRelease,
		"v1.0.0 v0.10.0 v0.8": nil,
	} {
		var members []kv.Member
		outdated := map[kv.MemberID]*kv.MemberReport{}
		for i, word := range strings.Fields(cluster) {
			m := kv.Member{ID: kv.MemberID(i + 1), Learner: word[0] == 'l'}
			members = append(members, m)
			switch version := word[1:]; version {
			case "":
			case "?":
				outdated[m.ID] = nil
			default:
				outdated[m.ID] = &kv.MemberReport{Status: kv.Status{Version: version}}
			}
		}
		if got := checkRaise(members, outdated); !errors.Is(got, want) {
			t.Errorf("%s: got %v, want %v", cluster, got, want)
		}
	}
}
