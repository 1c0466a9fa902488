// Package diagnosis contains what the parts of 'concord doctor' share. Its subdirectories are:
//
//   - kinds, cause, logged: the declarations of the kinds, the causes and the logged warnings
//   - doctor, clients, workloads, startnote: the checks of members, requests, keys and starts
//   - ranking: the order of the findings, with their symptoms
//   - sentence, released: the finished sentences, and the findings of earlier releases
//
// A finding passes from a check to the collecting member, the client and the command. Each of them
// decides by its kind, member and cause, and never by its words. It can add evidence, or replace
// the advice if it knows the case better.
package diagnosis

import (
	"context"
	"fmt"
	"io"
	"log/slog"
	"net"
	"strings"
	"time"

	"github.com/concord-kv/concord/internal/diagnosis/kinds"
	"github.com/concord-kv/concord/internal/text/quote"
	"github.com/concord-kv/concord/kv"
)

// AddEvidence adds one measurement to f.
func AddEvidence(f *kv.Finding, format string, args ...any) {
	if f.Evidence != "" {
		f.Evidence += "\n"
	}
	f.Evidence += quote.Text(fmt.Sprintf(format, args...))
}

// Advise replaces the next step of f. Build a command that has a foreign name with [quote.Command].
func Advise(f *kv.Finding, next string, commands ...string) {
	f.Next = next
	f.Command = strings.Join(commands, "\n")
}

// IDOf identifies the problem that f describes.
func IDOf(f kv.Finding) kinds.ID { return kinds.IDOf(f.Kind, f.Subject, f.Cause) }

// Examinations contains the diagnostic checks that a server provides to its member.
type Examinations struct {
	// These functions look for problems. Own() runs on every member. Cluster() and Data() run only
	// on the leader. Data() reads the stored keys and can be slow; its reads of keys do not appear
	// in the metrics.
	Own     func(self kv.Member) []kv.Finding
	Cluster func(*kv.Overview) []kv.Finding
	Data    func(context.Context, kv.KV) ([]kv.Finding, error)
	Metrics func(io.Writer) error
	// Refused counts a refusal by a listener that does not belong to the server.
	Refused func(client net.Addr, r *Refusal)
	// ListenAddrs returns the TCP addresses at which the server listens.
	ListenAddrs func() []string
	// Log is the logger of the server. Some of its warnings are findings.
	Log *slog.Logger
}

// Refusal says why a member has not served a client. Everyone who may run 'concord doctor' can read
// its texts, so they must not contain the name of a key, service or queue.
type Refusal struct {
	// Reason is a constant such as COMPACTED. Refusals are counted by caller and reason.
	Reason string
	// What is the subject of the finding, such as "connections". The default is "requests".
	What        string
	Cause, Next string
	// Command carries out the last clause of Next, or is empty.
	Command string
	// Detail is the exception: it becomes [kv.Finding.Detail], and can contain any name.
	Detail string
	// Kind is the kind of the finding: one with the trait [kinds.PerReason], or
	// [kinds.TokenExpired].
	Kind string
}

func (r *Refusal) Error() string { return r.Cause }

// Linger is how long a member keeps reporting a momentary event, such as a crash or a refused
// request, as a current problem.
const Linger = 30 * time.Second
