// Package panics decides whether a panic during a request ends only this request.
//
// A member continues only if the panic cannot have left shared state half changed, or a shared lock
// held. The stack shows this: none of the interrupted functions may be on the list in shared.go.
package panics

import (
	"fmt"
	"log/slog"
	"reflect"
	"runtime"
	"runtime/debug"
	"slices"
	"strings"

	"github.com/concord-kv/concord/kv"
)

// ErrHandler is the result of a request whose handler has panicked. A write may have happened.
var ErrHandler = kv.Errorf(kv.Internal, "the handler of the request has failed, see the log of the member: %w", kv.ErrUnavailable)

// Guard returns the result of handle, or [ErrHandler] after a harmless panic, which it logs. Any
// other panic ends the process. method names the request in the log, and must not contain a key.
func Guard(log *slog.Logger, method string, handle func() error) (err error) {
	defer func() {
		if value := recover(); value != nil {
			Report(log, method, value)
			err = ErrHandler
		}
	}()
	return handle()
}

// Report logs a harmless panic, and otherwise ends the process. The deferred function that has
// recovered the value must call it.
func Report(log *slog.Logger, method string, value any) {
	StopUnlessHarmless(value)
	log.Error("a request handler panicked", "method", method, "panic", value, "stack", string(debug.Stack()))
}

// StopUnlessHarmless is like [Report], but leaves the log to the caller.
func StopUnlessHarmless(value any) {
	if !interruptsSharedCode() {
		return
	}
	// net/http would recover a panic of this goroutine.
	go panic(fmt.Sprintf("%v\n\n%s", value, debug.Stack()))
	select {}
}

// module is the prefix of the names of Concord's functions.
var module = strings.TrimSuffix(reflect.TypeFor[kv.Error]().PkgPath(), "kv")

// interruptsSharedCode examines the stack up to the nearest call of [Guard].
func interruptsSharedCode() bool {
	frames := runtime.CallersFrames(callers())
	for {
		frame, more := frames.Next()
		name, ours := strings.CutPrefix(frame.Function, module)
		if ours && isShared(name) {
			return true
		}
		if !more || name == "internal/sys/panics.Guard" {
			return false
		}
	}
}

func callers() []uintptr {
	for size := 64; ; size *= 2 {
		stack := make([]uintptr, size)
		if n := runtime.Callers(0, stack); n < size {
			return stack[:n]
		}
	}
}

func isShared(function string) bool {
	return slices.ContainsFunc(shared, func(prefix string) bool { return strings.HasPrefix(function, prefix) })
}
