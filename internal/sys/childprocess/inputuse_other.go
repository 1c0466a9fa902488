//go:build !linux

package childprocess

import "os"

// pipeMonitor assumes on this system that a program reads its pipe.
type pipeMonitor struct{}

func monitorPipe(*os.File) *pipeMonitor { return &pipeMonitor{} }
func (*pipeMonitor) used() bool         { return true }
func (*pipeMonitor) close()             {}
