//go:build unix && !linux

package childprocess

// On this system, a family consists only of its process group.

func (f *family) adoptOrphans(bool)     {}
func (f *family) others() []int         { return nil }
func (f *family) hidesSuspension() bool { return false }
func (f *family) groupEnded() bool      { return f.groupEmpty() }
func (f *family) allEnded() bool        { return f.groupEmpty() }
