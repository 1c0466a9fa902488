package cmdutil

import (
	"bytes"
	"errors"
	"os"
	"os/signal"
	"sync"

	"golang.org/x/sys/unix"
)

// readHiddenLine reads a line that the terminal does not display. Unlike term.ReadPassword, it
// returns at Ctrl-D. It also disables the echo again after Ctrl-Z and fg, because the shell changes
// the terminal settings in the meantime.
func readHiddenLine(fd int) ([]byte, error) {
	previous, err := unix.IoctlGetTermios(fd, unix.TCGETS)
	if err != nil {
		return nil, err
	}
	hidden := *previous
	hidden.Lflag = hidden.Lflag&^unix.ECHO | unix.ICANON | unix.ISIG
	hidden.Iflag |= unix.ICRNL
	continued := make(chan os.Signal, 1)
	signal.Notify(continued, unix.SIGCONT)
	var watcher sync.WaitGroup
	watcher.Go(func() {
		for range continued {
			_ = unix.IoctlSetTermios(fd, unix.TCSETS, &hidden) // fails if the terminal was closed
		}
	})
	defer func() {
		signal.Stop(continued)
		close(continued)
		watcher.Wait()
		_ = unix.IoctlSetTermios(fd, unix.TCSETS, previous) // fails if the terminal was closed
	}()
	if err := unix.IoctlSetTermios(fd, unix.TCSETS, &hidden); err != nil {
		return nil, err
	}
	return readTerminalLine(fd)
}

// readTerminalLine reads single bytes, so that the following lines remain for the next prompt.
func readTerminalLine(fd int) ([]byte, error) {
	var line []byte
	for key := make([]byte, 1); ; {
		n, err := unix.Read(fd, key)
		switch {
		case errors.Is(err, unix.EINTR):
		case err != nil:
			return nil, err
		case n == 0:
			return nil, errors.New("the input ended before Enter was pressed")
		case key[0] == '\n':
			return bytes.TrimSuffix(line, []byte("\r")), nil
		case key[0] == '\b':
			line = line[:max(len(line)-1, 0)]
		default:
			line = append(line, key[0])
		}
	}
}
