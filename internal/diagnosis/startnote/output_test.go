package startnote

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

const exampleCrash = `SIGQUIT: quit
PC=0x1 m=0 sigcode=0

goroutine 1 gp=0x2 m=nil [select]:
main.(*server).run(0x3, {0x4, 0x5})
	main.go:1 +0x6
created by main.main in goroutine 1
rax    0xca
`

func TestLastMessages(t *testing.T) {
	const restart = "Starting concord.service...\nbad\nconcord.service: Scheduled restart job, restart counter is at 2.\n"
	for log, want := range map[string]string{
		"old\ntime=1 msg=a\n" + exampleCrash: "SIGQUIT: quit",
		exampleCrash + "time=1 msg=a\n":      "",
		exampleCrash + `{"msg":"a"}`:         "",
		"concord join sk_concord_join_a\n":   "",
		strings.Repeat(restart, 9):           "bad",
		"concord.service: old\nStarting it\ntoken\nconcord.service: timeout\ntime=1\n": "concord.service: timeout",
		"1\n2\n3\n4\n5\n6\n": "2 | 3 | 4 | 5 | 6",
	} {
		if got := lastMessages(log); got != want {
			t.Errorf("%q: got %q, want %q", log, got, want)
		}
	}
}

// The Go runtime cannot follow a stack of C code, so it prints the memory around it instead.
func TestLastMessagesOmitADumpOfMemory(t *testing.T) {
	const log = `runtime/cgo: pthread_create failed
SIGABRT: abort
PC=0x1 m=0 sigcode=0

goroutine 0 gp=0x2 m=0 mp=0x3 [idle]:
runtime: g 0 gp=0x2: unknown pc 0x1
stack: frame={sp:0x7ffd00000010, fp:0x0} stack=[0x7ffd00000000,0x7ffd00001000)
                   7 6 5 4  3 2 1 0   f e d c  b a 9 8  0123456789abcdef
00007ffd00000000:                     00000000 00000000          ........
00007ffd00000010: 00005952 414e4143  00000000 00000004  CANARY..........
                  ^ SP
                                     ^ <main.run+0x4>
Aborted
`
	const want = "runtime/cgo: pthread_create failed | SIGABRT: abort | Aborted"
	if got := lastMessages(log); got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestEndOfFileHasOnlyRecentAndCompleteLines(t *testing.T) {
	path := filepath.Join(t.TempDir(), "log")
	if err := os.WriteFile(path, []byte(strings.Repeat("x", maxFileBytes)+"\nend"), 0o600); err != nil {
		t.Fatal(err)
	}
	if got := endOfFile(path); got != "end" {
		t.Errorf("got %.20q", got)
	}
	if err := os.Chtimes(path, time.Time{}, time.Now().Add(-2*MaxAge)); err != nil {
		t.Fatal(err)
	}
	if got := endOfFile(path); got != "" {
		t.Errorf("got %.20q from an old log", got)
	}
}
