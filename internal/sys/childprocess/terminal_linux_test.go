package childprocess_test

import (
	"bytes"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/concord-kv/concord/internal/sys/childprocess/processtest"
)

// console is an interactive shell in a terminal.
type console struct {
	t      *testing.T
	file   *os.File
	output chan []byte
	seen   []byte // output after the last match
}

func openConsole(t *testing.T, env ...string) *console {
	t.Helper()
	file, tty := processtest.OpenTerminal(t)
	defer tty.Close()
	shell := exec.Command("sh", "-i")
	shell.Env = append(append(os.Environ(), "PS1=$ ", "ENV=", "RUN="+os.Args[0]), env...)
	shell.Stdin, shell.Stdout, shell.Stderr = tty, tty, tty
	shell.SysProcAttr = &syscall.SysProcAttr{Setsid: true, Setctty: true}
	if err := shell.Start(); err != nil {
		t.Fatal(err)
	}
	c := &console{t: t, file: file, output: make(chan []byte, 100)}
	go func() {
		defer close(c.output)
		for {
			buf := make([]byte, 1024)
			n, err := file.Read(buf)
			if err != nil {
				return
			}
			c.output <- buf[:n]
		}
	}()
	t.Cleanup(func() {
		_ = shell.Process.Kill()
		_ = shell.Wait()
		file.Close()
	})
	c.send("", "$ ")
	return c
}

// send types text, and waits until the terminal displays want. It returns the output before want.
func (c *console) send(text, want string) string {
	c.t.Helper()
	if _, err := io.WriteString(c.file, text); err != nil {
		c.t.Fatal(err)
	}
	timeout := time.After(30 * time.Second)
	for {
		if i := bytes.Index(c.seen, []byte(want)); i >= 0 {
			before := string(c.seen[:i])
			c.seen = c.seen[i+len(want):]
			return before
		}
		select {
		case data, ok := <-c.output:
			if !ok {
				c.t.Fatalf("after %q: the terminal was closed; output %q, want %q", text, c.seen, want)
			}
			c.seen = append(c.seen, data...)
		case <-timeout:
			c.t.Fatalf("after %q: output %q, want %q", text, c.seen, want)
		}
	}
}

const (
	ctrlC, ctrlZ = "\x03", "\x1a"
	runCat       = `RUN_PROGRAM=1 "$RUN" sh -c 'echo rea''dy; exec cat'` + "\n"
)

// TestTerminal checks that a program can read from the terminal, and that Ctrl-C, Ctrl-Z, fg and bg
// have their usual effects.
func TestTerminal(t *testing.T) {
	c := openConsole(t)
	c.send(runCat, "ready\r\n")
	c.send("one\n", "one\r\none\r\n") // echo of the terminal, then output of cat
	c.send(ctrlZ, "$ ")
	c.send("fg\n", "cat")
	c.send("two\n", "two\r\ntwo\r\n")
	c.send(ctrlZ, "$ ")
	c.send("bg\n", "$ ")
	for !strings.Contains(c.send("jobs\n", "$ "), "Stopped") { // because cat reads from the terminal
	}
	c.send("fg\n", "cat")
	c.send("three\n", "three\r\nthree\r\n")
	c.send(ctrlC, "$ ")
	c.send("echo code=$?\n", "\ncode=130")
}

// TestInterruptScript checks that Ctrl-C also ends the shell script that started the command.
func TestInterruptScript(t *testing.T) {
	c := openConsole(t)
	c.send(`sh -c 'RUN_PROGRAM=1 "$RUN" sh -c "echo rea""dy; exec cat"; echo cont''inued'`+"\n", "ready\r\n")
	c.send(ctrlC, "$ ")
	c.send("echo code=$?\n", "\ncode=130")
	if bytes.Contains(c.seen, []byte("continued")) {
		t.Errorf("output %q; want no output of the script after Ctrl-C", c.seen)
	}
}

// TestDeadlineWhileSuspended checks that a program does not continue if its deadline has passed
// while it was suspended.
func TestDeadlineWhileSuspended(t *testing.T) {
	expired := filepath.Join(t.TempDir(), "expired")
	c := openConsole(t, "EXPIRED_IF="+expired)
	c.send(runCat, "ready\r\n")
	c.send(ctrlZ, "$ ")
	if err := os.WriteFile(expired, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	c.send("fg\n", "$ ")
	c.send("echo code=$?\n", "\ncode=137")
}

// gate returns the path of a named pipe, and a function that lets one "read x <PATH" continue.
func gate(t *testing.T) (path string, open func()) {
	path = filepath.Join(t.TempDir(), "gate")
	if err := syscall.Mkfifo(path, 0o600); err != nil {
		t.Fatal(err)
	}
	f, err := os.OpenFile(path, os.O_RDWR, 0)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { f.Close() })
	return path, func() { f.WriteString("\n") }
}

// number waits for the output "=NUMBER;".
func (c *console) number() int {
	c.t.Helper()
	text := c.send("", ";\r\n")
	n, err := strconv.Atoi(text[strings.LastIndexByte(text, '=')+1:])
	if err != nil {
		c.t.Fatal(err)
	}
	return n
}

// TestPipeline checks that a pager can read from the terminal before and after the program does.
func TestPipeline(t *testing.T) {
	path, open := gate(t)
	c := openConsole(t, "GATE="+path,
		`PROGRAM=echo; read x <$GATE; read x; echo "program:$x" >&2; echo; read x <$GATE`,
		`PAGER=for i in 1 2; do read x; echo "pager$i?"; read x </dev/tty; echo "pager$i:$x"; done`)
	c.send(`RUN_PROGRAM=1 "$RUN" sh -c "$PROGRAM" | sh -c "$PAGER"`+"\n", "pager1?")
	c.send("a\n", "pager1:a")
	open()
	c.send("b\n", "program:b")
	c.send("c\n", "pager2:c")
	open()
	c.send("", "$ ")
}

// TestPipelineKeys checks the keys of the terminal while the program does not control it.
func TestPipelineKeys(t *testing.T) {
	c := openConsole(t, `PROGRAM=echo "=$$;"; exec sleep 1000`)
	c.send(`RUN_PROGRAM=1 "$RUN" sh -c "$PROGRAM" | cat`+"\n", "")
	program := c.number()
	c.send(ctrlZ, "Stopped")
	processtest.AwaitSuspended(t, program, true)
	c.send("fg\n", "cat")
	processtest.AwaitSuspended(t, program, false)
	c.send(ctrlC, "$ ")
	processtest.AwaitEnd(t, program)
}

// TestTerminalBelowTimeout checks that a process gets the terminal although its parent ignores
// SIGTTIN.
func TestTerminalBelowTimeout(t *testing.T) {
	c := openConsole(t, `PROGRAM=echo ready; read x; echo "program:$x"`)
	c.send(`RUN_PROGRAM=1 "$RUN" timeout 1000 sh -c "$PROGRAM" | cat`+"\n", "ready")
	c.send("a\n", "program:a")
}

// TestNestedTerminal checks that the terminal reaches a program through two calls of Run in a
// pipeline.
func TestNestedTerminal(t *testing.T) {
	c := openConsole(t, `PROGRAM=echo ready; read x; echo "program:$x"`)
	c.send(`RUN_PROGRAM=1 "$RUN" env RUN_PROGRAM=1 "$RUN" sh -c "$PROGRAM" | cat`+"\n", "ready")
	c.send("a\n", "program:a")
}

// TestSignalsAfterTerminal checks that a second program inherits no ignored signal of job control,
// and that Ctrl-Z still works when no program runs.
func TestSignalsAfterTerminal(t *testing.T) {
	c := openConsole(t, "RUN_BEFORE=true", "READ_AFTER=1")
	c.send(`RUN_PROGRAM=1 "$RUN" grep SigIgn /proc/self/status`+"\n", "SigIgn:\t")
	mask, err := strconv.ParseUint(c.send("", "\r\n"), 16, 64)
	if err != nil || mask&(1<<(syscall.SIGTTIN-1)|1<<(syscall.SIGTTOU-1)) != 0 {
		t.Errorf("ignored signals = %x, %v; want neither SIGTTIN nor SIGTTOU", mask, err)
	}
	c.send("", "idle")
	c.send(ctrlZ, "Stopped")
}

// TestQuitScript checks that Ctrl-\ also ends the shell script that started the command.
func TestQuitScript(t *testing.T) {
	c := openConsole(t, `PROGRAM=echo ready; exec cat`)
	c.send(`ulimit -c 0; sh -c 'RUN_PROGRAM=1 "$RUN" sh -c "$PROGRAM"; exit 0'`+"\n", "ready\r\n")
	c.send("\x1c", "$ ")
	c.send("echo code=$?\n", "code=131")
}

// TestParentDeath checks that the program ends when the process that runs it is killed.
func TestParentDeath(t *testing.T) {
	cmd, out := command(t, os.Args[0], "sh", "-c", `trap "" TERM; echo ready; while :; do :; done`)
	cmd.Env = append(os.Environ(), "RUN_PROGRAM=1")
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	readLine(t, out, "ready")
	if err := cmd.Process.Kill(); err != nil {
		t.Fatal(err)
	}
	_ = cmd.Wait()
	cmd.Stdout.(*os.File).Close()
	if rest, err := io.ReadAll(out); err != nil || len(rest) > 0 { // ends when no process has the pipe open
		t.Errorf("remaining output = %q, %v; want none", rest, err)
	}
}
