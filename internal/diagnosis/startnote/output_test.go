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
