package reports

import (
	"strings"
	"syscall"
	"testing"

	"github.com/concord-kv/concord/internal/cluster/bootstrap"
	"github.com/concord-kv/concord/kv"
)

func TestNoticeIsNoConnectionError(t *testing.T) {
	own := &memberStatus{Notices: []Notice{{Member: 2, Text: "its certificate is gone", AtStart: true}}}
	o := newOverview([]kv.Member{{ID: 1}, {ID: 2}}, []statusResult{{status: own}, {err: syscall.ECONNREFUSED}})
	if got := o.Findings()[0].Problem; !strings.Contains(got, "connection refused; note: its certificate is gone") {
		t.Errorf("got %q", got)
	}
}

func TestLoadingMemberHasNoFailedStart(t *testing.T) {
	for failure, want := range map[string]string{"cannot start: locked": "", "damaged": "damaged"} {
		own := &memberStatus{Failures: map[kv.MemberID]string{2: failure}}
		o := newOverview([]kv.Member{{ID: 1}, {ID: 2}}, []statusResult{{status: own}, {err: bootstrap.ErrStarting}})
		if got := o.Members[1].Failure; got != want {
			t.Errorf("got the failure %q, want %q", got, want)
		}
	}
}

func TestFailureNamesNoKey(t *testing.T) {
	if got := shortLine(`corrupt snapshot: key "hr/\"ann\"" has no version`); got != "corrupt snapshot: key … has no version" {
		t.Errorf("got %q", got)
	}
}
