package childprocess_test

import (
	"errors"
	"os"
	"path/filepath"
	"syscall"
	"testing"

	"github.com/concord-kv/concord/internal/sys/childprocess"
	"github.com/concord-kv/concord/internal/sys/childprocess/processtest"
)

// openInput returns both ends of an input.
func openInput(t *testing.T, kind string) (r, w *os.File) {
	var err error
	switch kind {
	case "terminal":
		w, r = processtest.OpenTerminal(t)
	case "pipe":
		r, w, err = os.Pipe()
	case "socket":
		var ends [2]int
		ends, err = syscall.Socketpair(syscall.AF_UNIX, syscall.SOCK_STREAM|syscall.SOCK_CLOEXEC, 0)
		r, w = os.NewFile(uintptr(ends[0]), "r"), os.NewFile(uintptr(ends[1]), "w")
	case "file":
		if w, err = os.Create(filepath.Join(t.TempDir(), "input")); err == nil {
			r, err = os.Open(w.Name())
		}
	}
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { r.Close(); w.Close() })
	return r, w
}

func TestInputMonitor(t *testing.T) {
	for _, kind := range []string{"terminal", "pipe", "socket", "file"} {
		for name, data := range map[string]struct{ early, late string }{"early data": {early: "a\n"}, "late data": {late: "a\n"}} {
			t.Run(kind+"/"+name, func(t *testing.T) {
				r, w := openInput(t, kind)
				_, earlyErr := w.WriteString(data.early)
				outer, inner := childprocess.MonitorInput(r), childprocess.MonitorInput(r)
				defer outer.Close()
				defer inner.Close()
				if outer.Used() || inner.Used() {
					t.Fatal("the input counts as used before the first read")
				}
				_, lateErr := w.WriteString(data.late)
				_, err := r.Read(make([]byte, 2))
				if err := errors.Join(earlyErr, lateErr, err); err != nil {
					t.Fatal(err)
				}
				want := kind != "terminal"
				processtest.Await(t, "the result of both monitors", func() bool { return outer.Used() == want && inner.Used() == want })
			})
		}
	}
}
