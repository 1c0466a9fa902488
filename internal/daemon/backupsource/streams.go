package backupsource

import "io"

// Streams connects the reading of a backup to the user.
type Streams struct {
	In          io.Reader // the content of the file with the name "-"
	Interactive bool      // a person types In, so it cannot contain a backup or a key
	Err         io.Writer // receives warnings and reports
	// NewProgress starts the display for a task that reads total bytes; 0 means an unknown number.
	// It can be nil.
	NewProgress func(task string, total int64) Progress
}

// Progress displays the number of bytes that are written to it, until End is called.
type Progress interface {
	io.Writer
	End()
}

func (s Streams) startProgress(task string, total int64) Progress {
	if s.NewProgress == nil {
		return noProgress{}
	}
	return s.NewProgress(task, total)
}

type noProgress struct{}

func (noProgress) Write(b []byte) (int, error) { return len(b), nil }
func (noProgress) End()                        {}
