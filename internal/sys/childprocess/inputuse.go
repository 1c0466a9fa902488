package childprocess

import (
	"io"
	"io/fs"
	"os"
)

// InputMonitor tells whether child processes have used their standard input. It never reads the
// input, so the rest remains for the next command of a script.
type InputMonitor struct {
	file   *os.File // nil unless the input is a regular file
	offset int64
	pipe   *pipeMonitor // nil unless the input is a pipe or a socket
}

// MonitorInput begins to observe in. The caller must close the result.
func MonitorInput(in io.Reader) *InputMonitor {
	m := &InputMonitor{}
	f := File(in)
	info, err := f.Stat()
	switch {
	case err != nil: // there is no input
	case info.Mode().IsRegular():
		m.file = f
		m.offset, _ = f.Seek(0, io.SeekCurrent) // Used handles the error
	case info.Mode()&(fs.ModeNamedPipe|fs.ModeSocket) != 0:
		m.pipe = monitorPipe(f)
	}
	return m
}

// Used reports whether a process may have consumed data since [MonitorInput]. It is always false
// for a terminal and for other devices.
func (m *InputMonitor) Used() bool {
	if m.file != nil {
		offset, err := m.file.Seek(0, io.SeekCurrent)
		return err != nil || offset != m.offset
	}
	return m.pipe != nil && m.pipe.used()
}

// Close ends the observation. The input stays open.
func (m *InputMonitor) Close() {
	if m.pipe != nil {
		m.pipe.close()
	}
}
