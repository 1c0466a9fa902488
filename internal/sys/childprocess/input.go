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

// Input returns a reader of f for a command. If a signal arrives while the command waits for a pipe or a
// terminal, the process ends as with [ExitOnSignal]. For a regular file, Input returns f.
func Input(f *os.File) io.Reader {
	if info, err := f.Stat(); err == nil && info.Mode().IsRegular() {
		return f
	}
	return input{f}
}

// File returns the file of a stream that is a file or a result of [Input]. Otherwise, it returns nil.
func File(stream any) *os.File {
	if in, ok := stream.(input); ok {
		return in.file
	}
	f, _ := stream.(*os.File)
	return f
}
