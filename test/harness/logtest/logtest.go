// Package logtest provides a logger that blocks, and a buffer for logs.
package logtest

import (
	"context"
	"log/slog"
	"testing"
)

// Blocked returns a logger whose handler blocks at every level until the test ends.
func Blocked(tb testing.TB) *slog.Logger { return slog.New(blocked{until: tb.Context().Done()}) }

type blocked struct{ until <-chan struct{} }

func (b blocked) Enabled(context.Context, slog.Level) bool { return true }
func (b blocked) WithAttrs([]slog.Attr) slog.Handler       { return b }
func (b blocked) WithGroup(string) slog.Handler            { return b }

func (b blocked) Handle(context.Context, slog.Record) error {
	<-b.until
	return nil
}
