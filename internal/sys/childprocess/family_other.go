//go:build unix && !linux

package childprocess

// On this system, only the processes in the program's process group count as its descendants.

func (f *family) adoptOrphans()              {}
func (f *family) startTimes() map[int]string { return nil }
func (f *family) others() []int              { return nil }
func (f *family) hidesSuspension() bool      { return false }
func (f *family) groupEnded() bool           { return f.groupEmpty() }
func (f *family) allEnded() bool             { return f.groupEmpty() }
