package wire_test

import (
	"context"
	"errors"
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"net"
	"net/http"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/concord-kv/concord/client"
	"github.com/concord-kv/concord/internal/api/wire"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/kv/kvtest"
	"github.com/concord-kv/concord/server"
)

// errorVariables parses package kv, and returns its exported error variables by name. It finds the
// value of a variable in the error table by its message, and fails for a variable without a row.
func errorVariables(t *testing.T) map[string]*kv.Error {
	t.Helper()
	files, err := filepath.Glob("../../../kv/*.go")
	if err != nil {
		t.Fatal(err)
	}
	table, found := wire.TableErrors(), map[string]*kv.Error{}
	for _, name := range slices.DeleteFunc(files, func(name string) bool { return strings.HasSuffix(name, "_test.go") }) {
		file, err := parser.ParseFile(token.NewFileSet(), name, nil, parser.SkipObjectResolution)
		if err != nil {
			t.Fatal(err)
		}
		for node := range ast.Preorder(file) {
			spec, ok := node.(*ast.ValueSpec)
			if !ok {
				continue
			}
			for i, value := range spec.Values {
				variable := spec.Names[i].Name
				if _, secondName := value.(*ast.Ident); secondName || !strings.HasPrefix(variable, "Err") {
					continue
				}
				at := slices.IndexFunc(table, func(e *kv.Error) bool { return e.Message == literalText(value) })
				if at < 0 {
					t.Errorf("kv.%s has no row in the error table", variable)
					continue
				}
				found[variable] = table[at]
			}
		}
	}
	if want := len(table) - 8; len(found) != want { // without the errors of the packages wire, coord and history
		t.Fatalf("found %d variables, want %d", len(found), want)
	}
	return found
}

// literalText returns the concatenated string literals of an expression.
func literalText(value ast.Expr) (text string) {
	for node := range ast.Preorder(value) {
		if literal, ok := node.(*ast.BasicLit); ok {
			part, _ := strconv.Unquote(literal.Value) // empty for a number
			text += part
		}
	}
	return text
}

// failingMember returns a selected error for each transaction.
type failingMember struct {
	kv.Store
	kv.Cluster
	err atomic.Pointer[error]
}

func (m *failingMember) Status() kv.Status {
	return kv.Status{Cluster: 1, Member: 1, Leader: 1, Role: kv.LeaderRole, Term: 1}
}

func (m *failingMember) Txn(context.Context, kv.Txn) (kv.TxnResult, error) {
	return kv.TxnResult{}, *m.err.Load()
}

func (m *failingMember) MoveLeader(context.Context, kv.MemberID) error { return *m.err.Load() }

func (m *failingMember) Members(context.Context) ([]kv.Member, error) {
	return []kv.Member{{ID: 1, Name: "n1"}, {ID: 2, Name: "n2"}}, nil
}

func connect(t *testing.T, m *failingMember) *client.Client {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	s, err := server.New(m, m, server.Config{Listeners: []net.Listener{l}})
	if err != nil {
		t.Fatal(err)
	}
	done := make(chan error, 1)
	go func() { done <- s.Run(t.Context()) }()
	t.Cleanup(func() {
		if err := <-done; err != nil {
			t.Error(err)
		}
	})
	c, err := client.New(client.Config{Endpoints: []string{l.Addr().String()}})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = c.Close() })
	return c
}

// Each error of package kv must arrive at the Go client as the same error.
func TestErrorsReachClient(t *testing.T) {
	m := &failingMember{Store: kvtest.NewModel(kv.Limits{})}
	c := connect(t, m)
	// These calls are not retried, so each error is returned at once.
	protocols := map[string]func() error{
		"gRPC": func() error { return c.MoveLeader(t.Context(), 2) },
		"HTTP": func() error { return c.CallHTTP(t.Context(), http.MethodPut, "/v1/keys/a", 1, nil) },
	}
	all := errorVariables(t)
	for name, want := range all {
		for _, sent := range []error{want, fmt.Errorf("before: %w; after", want), kv.Errorf(want.Code, "reworded%.0w", want)} {
			m.err.Store(&sent)
			for protocol, call := range protocols {
				got := call()
				if !errors.Is(got, want) || kv.CodeOf(got) != want.Code || !strings.Contains(got.Error(), sent.Error()) {
					t.Errorf("kv.%s over %s: %q became %q with the code %v", name, protocol, sent, got, kv.CodeOf(got))
				}
				for otherName, other := range all {
					if errors.Is(got, other) && !errors.Is(sent, other) {
						t.Errorf("kv.%s over %s also matches kv.%s", name, protocol, otherName)
					}
				}
			}
		}
	}
}
