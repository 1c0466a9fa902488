package coordination

import (
	"context"
	"io"
	"net"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/concord-kv/concord/internal/cli/cmdutil"
	"github.com/concord-kv/concord/service"
)

func listen(t *testing.T) net.Listener {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { l.Close() })
	return l
}

// Two ports stand for the two addresses, because not every machine has a second one.
func TestProgramListensOnlyAtProvisionalAddress(t *testing.T) {
	provisional, final := listen(t), listen(t)
	final.Close()
	s := &serviceProcess{
		std:       cmdutil.Streams{Err: io.Discard},
		instance:  service.Instance{Address: "127.0.0.1", Port: final.Addr().(*net.TCPAddr).Port},
		announced: provisional.Addr().String(),
	}
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		if _, err := s.keepRegistered(ctx, false); err == nil || !strings.Contains(err.Error(), s.announced) {
			t.Errorf("got %v, want an error that names %s", err, s.announced)
		}
	})
}
