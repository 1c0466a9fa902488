package childprocess

import (
	"io"
	"os"
)

// input is a file whose reads can block indefinitely.
type input struct{ file *os.File }

func (in input) Read(p []byte) (int, error) {
	defer ExitOnSignal(nil)()
	return in.file.Read(p)
}

// Input wraps f, so that a signal such as SIGINT ends the process during a blocked read; see
// [ExitOnSignal]. This is needed for pipes and terminals. A regular file is returned unchanged.
func Input(f *os.File) io.Reader {
	if info, err := f.Stat(); err == nil && info.Mode().IsRegular() {
		return f
	}
	return input{f}
}

// OpenInput opens a file that the user has named, and returns a function that closes it. Opening or
// reading a named pipe can block. A signal ends the process during such a wait.
func OpenInput(path string) (in io.Reader, closeFile func() error, err error) {
	defer ExitOnSignal(nil)()
	f, err := os.Open(path)
	if err != nil {
		return nil, nil, err
	}
	return Input(f), f.Close, nil
}

// File returns the *os.File behind a stream, or nil if there is none. It accepts a plain *os.File,
// or a wrapper from [Input].
func File(stream any) *os.File {
	if in, ok := stream.(input); ok {
		return in.file
	}
	f, _ := stream.(*os.File)
	return f
}
