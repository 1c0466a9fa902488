package core

import "fmt"

// Logger receives the messages of the raft library.
type Logger interface {
	// Infof receives its debug, info and warning messages.
	Infof(format string, args ...any)
	Errorf(format string, args ...any)
}

// raftLogger passes raft's messages to a Logger, which may be nil. Instead of ending the process
// after a fatal error, it panics.
type raftLogger struct{ logger Logger }

func (l raftLogger) Infof(format string, v ...any) {
	if l.logger != nil {
		l.logger.Infof(format, v...)
	}
}

func (l raftLogger) Errorf(format string, v ...any) {
	if l.logger != nil {
		l.logger.Errorf(format, v...)
	}
}

func (l raftLogger) Debug(v ...any)                   { l.Infof("%s", fmt.Sprint(v...)) }
func (l raftLogger) Debugf(format string, v ...any)   { l.Infof(format, v...) }
func (l raftLogger) Info(v ...any)                    { l.Infof("%s", fmt.Sprint(v...)) }
func (l raftLogger) Warning(v ...any)                 { l.Infof("%s", fmt.Sprint(v...)) }
func (l raftLogger) Warningf(format string, v ...any) { l.Infof(format, v...) }
func (l raftLogger) Error(v ...any)                   { l.Errorf("%s", fmt.Sprint(v...)) }
func (l raftLogger) Fatal(v ...any)                   { panic(fmt.Sprint(v...)) }
func (l raftLogger) Fatalf(format string, v ...any)   { panic(fmt.Sprintf(format, v...)) }
func (l raftLogger) Panic(v ...any)                   { panic(fmt.Sprint(v...)) }
func (l raftLogger) Panicf(format string, v ...any)   { panic(fmt.Sprintf(format, v...)) }
