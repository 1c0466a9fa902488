package coordination

import (
	"strings"
	"testing"

	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/service"
)

func TestWarnOfLoopback(t *testing.T) {
	for _, c := range []struct {
		check, peers string
		warns        bool
	}{
		{"tcp://127.0.0.1:80", "10.0.0.1:2380 10.0.0.2:2380", true},
		{"http://localhost/", "a.example:2380 b.example:2380", true},
		{"tcp://[::1]:80", "10.0.0.1:2380 10.0.0.1:2381", false},
		{"tcp://127.0.0.1:80", "127.0.0.1:2380 127.0.0.2:2380", false},
		{"tcp://10.0.0.9:80", "10.0.0.1:2380 10.0.0.2:2380", false},
	} {
		var members []kv.Member
		for peer := range strings.FieldsSeq(c.peers) {
			members = append(members, kv.Member{PeerAddrs: []string{peer}, ClientAddrs: []string{"127.0.0.1:2379"}})
		}
		var out strings.Builder
		warnOfLoopback(&out, service.Instance{Check: &service.Check{URL: c.check}}, members)
		if (out.Len() > 0) != c.warns {
			t.Errorf("%s with the members %s: got the warning %q, want a warning: %t", c.check, c.peers, out.String(), c.warns)
		}
	}
}
