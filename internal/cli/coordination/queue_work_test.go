package coordination

import "testing"

func TestJobFailureSkipsStackTrace(t *testing.T) {
	const goTrace = "\n\ngoroutine 1 [running]:\nmain.main()\n\t/src/main.go:12 +0x25\n"
	for _, c := range []struct{ before, cause, after string }{
		{"start\n", "panic: no URL", "\n[signal SIGSEGV]" + goTrace},
		{"password=a\nfailed\n\t", "/a/b.go:12", "\n"},
		{"recovered" + goTrace, "a later error", "\n"},
		{"Exception\r\n\tat A.b(A.java:1)\r\n", "Caused by: no URL", "\r\n\tat A.c(A.java:2)\r\n\t... 3 more\r\n"},
		{"", "Error: no file", "\n    at a (a.js:1:1)\n    at b (a.js:2:1) {\n  errno: -2\n}\n\nNode.js v22.1.0\n"},
		{"Traceback:\n  File \"a.py\", line 1\n", "KeyError: 'URL'", "\n"},
		{"thread 'main' panicked at a.rs:1:1:\n", "no URL", "\nnote: run with `RUST_BACKTRACE=1`\n"},
		{"invalid job:\n  ", "at least one recipient is needed", "\n"},
		{"\t", "at A.b(A.java:1)", "\n"},
	} {
		if got := jobFailure(2, c.before+c.cause+c.after).Error(); got != "exit code 2: "+c.cause {
			t.Errorf("got %q, want %q", got, c.cause)
		}
	}
}
