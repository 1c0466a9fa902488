package coordination

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"regexp"
)

// envLine matches a shebang line such as "#!/usr/bin/env python3" or "#!/usr/bin/env -S python3
// -u", and captures the interpreter. Without -S, a trailing carriage return counts as part of the
// interpreter's name, as it does for env(1).
var envLine = regexp.MustCompile(`^#![ \t]*(?:/usr)?/bin/env[ \t]+(?:(\w[\w.+-]*\r?)[ \t]*\n|-S[ \t]*(\w[\w.+-]*)\s)`)

// maxFirstLine is the number of bytes that Linux reads from the start of a script to find its
// interpreter.
const maxFirstLine = 256

// checkInterpreter returns an error if path is a script that starts with "#!/usr/bin/env NAME", and
// NAME is not in PATH. Without this check, the script would appear to start, and the exit code of
// env would look like a failed run of the script.
func checkInterpreter(path string) error {
	if info, err := os.Stat(path); err != nil || !info.Mode().IsRegular() || os.Getenv("PATH") == "" { // env has a default PATH
		return nil
	}
	f, err := os.Open(path)
	if err != nil {
		return nil // a program need not be readable
	}
	defer f.Close()
	start := make([]byte, maxFirstLine)
	n, _ := f.Read(start) // after an error, nothing matches
	match := envLine.FindSubmatch(start[:n])
	if match == nil {
		return nil
	}
	name := string(match[1]) + string(match[2])
	if _, err := exec.LookPath(name); errors.Is(err, exec.ErrNotFound) {
		return fmt.Errorf("the interpreter %q in its first line: %w", name, exec.ErrNotFound)
	}
	return nil
}
