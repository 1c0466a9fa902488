package transport

import (
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

// Rejections that are normal during a start are not warnings. Others cause one warning,
// although the other process retries several times per second.
func TestRejectionsAreLoggedOnce(t *testing.T) {
	tr := New(Config{ID: 1, Cluster: cluster})
	for _, reason := range []RejectReason{NoCluster, Self, Superseded} {
		if level := tr.rejectionLogLevel(hello{from: 2}, reason); level != slog.LevelDebug {
			t.Errorf("%v is logged at %v", reason, level)
		}
	}
	for _, reason := range []RejectReason{WrongCluster, WrongMember, UnknownVersion, Removed, Busy} {
		if level := tr.rejectionLogLevel(hello{from: 2}, reason); level != slog.LevelWarn {
			t.Errorf("first rejection %v is logged at %v", reason, level)
		}
		if level := tr.rejectionLogLevel(hello{from: 2}, reason); level != slog.LevelDebug {
			t.Errorf("second rejection %v is logged at %v", reason, level)
		}
	}
	for from := range uint64(2 * maxLogged) {
		tr.rejectionLogLevel(hello{from: from}, WrongCluster)
	}
	if len(tr.logged) > maxLogged {
		t.Errorf("%d problems are stored, maximum %d", len(tr.logged), maxLogged)
	}
}

// signalWriter sends to found when text was written.
type signalWriter struct {
	text  string
	found chan struct{}
}

func (w *signalWriter) Write(p []byte) (int, error) {
	if strings.Contains(string(p), w.text) {
		select {
		case w.found <- struct{}{}:
		default:
		}
	}
	return len(p), nil
}

// The process that was connected first keeps its link, and a copy of it is reported.
func TestCopiedMemberIsReported(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		mem := newMemory()
		w := &signalWriter{"two processes use the same member ID", make(chan struct{}, 1)}
		a, b := pair(t, mem, func(c *Config, _ *testHandler) { c.Logger = slog.New(slog.NewTextHandler(w, nil)) })
		copied := start(t, mem, 2, nil)
		copied.SetPeer(1, a.addr)
		select {
		case <-w.found:
		case <-time.After(time.Minute):
			t.Error("two processes with one member ID were not reported")
		}
		for _, n := range []*node{a, b, copied} {
			n.noEvent(t)
		}
	})
}
