package core

import (
	"fmt"
	"slices"
	"testing"
)

type recordingLogger struct{ infos, errors []string }

func (l *recordingLogger) Infof(format string, args ...any) {
	l.infos = append(l.infos, fmt.Sprintf(format, args...))
}

func (l *recordingLogger) Errorf(format string, args ...any) {
	l.errors = append(l.errors, fmt.Sprintf(format, args...))
}

func TestLoggerReceivesMessagesOfRaft(t *testing.T) {
	t.Parallel()
	raftLogger{}.Error("a core without a logger must not panic")
	var got recordingLogger
	l := raftLogger{&got}
	l.Debug("debug")
	l.Info("info")
	l.Warningf("warning %d", 1)
	l.Error("error")
	if !slices.Equal(got.infos, []string{"debug", "info", "warning 1"}) || !slices.Equal(got.errors, []string{"error"}) {
		t.Errorf("the logger has received %+v", got)
	}
}
