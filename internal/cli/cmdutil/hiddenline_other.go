//go:build !linux

package cmdutil

import "golang.org/x/term"

// readHiddenLine reads a line that the terminal does not display.
func readHiddenLine(fd int) ([]byte, error) { return term.ReadPassword(fd) }
