package keyclass

import (
	"testing"

	"github.com/concord-kv/concord/kv"
)

func TestClasses(t *testing.T) {
	const entry = "00000000000000ff-id-0"
	for _, c := range []struct {
		key     string
		lease   kv.LeaseID
		class   kv.KeyClass
		routine bool
	}{
		{"app/port", 0, "", false},
		{"app/session", 26, "", false},
		{"lock/1a", 0, "", false},
		{"lock/1a", 26, kv.ClassLock, true},
		{"lock/26", 26, kv.ClassLock, true},
		{"lock.once-per", 0, kv.ClassLock, true},
		{"ci/jobs/nightly", 0, "", false},
		{"ci/dead/host/reason", 0, "", false},
		{"ci/job-ids/7", 0, "", false},
		{"q/jobs/" + entry, 0, kv.ClassQueue, true},
		{"q/claims/" + entry, 26, kv.ClassQueue, true},
		{"q/dead/" + entry + "/reason", 0, kv.ClassQueue, true},
		{"q/workers/lease-" + kv.LeaseID(26).String(), 26, kv.ClassQueue, true},
		{"_concord/services/web/a", 26, kv.ClassService, true},
		{"_concord/services/web/a", 0, kv.ClassService, false},
		{"_concord/services/web/a/health", 0, kv.ClassService, true},
		{"_concord/services/web/a/maintenance/health", 0, kv.ClassService, false},
		{"_concord/service-votes/web/a/1", 26, kv.ClassInternal, true},
	} {
		k := &kv.KeyValue{Key: []byte(c.key), Lease: c.lease}
		for _, s := range [][2]*kv.KeyValue{{nil, k}, {k, k}, {k, nil}} {
			if class := OfChange(s[0], s[1]); class != c.class {
				t.Errorf("got %q, want %+v", class, c)
			}
		}
		if got := Routine(nil, k, new(kv.Author)); (got == Always) != c.routine {
			t.Errorf("the creation has the condition %d, want %+v", got, c)
		}
		if got := Routine(k, nil, &kv.Author{Interface: kv.InterfaceConsole}); got != Never && c.class != kv.ClassInternal {
			t.Errorf("the deletion of %s in the console has the condition %d", c.key, got)
		}
	}
}
