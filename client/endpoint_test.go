package client_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/concord-kv/concord/client"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/test/harness/virtual"
)

func TestInvalidEndpoints(t *testing.T) {
	t.Parallel()
	for _, endpoint := range []string{
		"", "nonsense", "a:", ":", "a:b", "a:0", "a:70000", "ftp://a:1", "http://", "http://a", "http://a:1/path",
		"user@a:1", "a:1\n", "a:1\nb:2", "a b:1", "\x00a:1", "\xffa:1", "unix://", "[::1:1", "::1:1",
	} {
		c, err := client.New(client.Config{Endpoints: []string{endpoint}})
		if err == nil {
			t.Errorf("endpoint %q was accepted", endpoint)
			if err := c.Close(); err != nil {
				t.Error(err)
			}
			continue
		}
		if code := kv.CodeOf(err); code != kv.InvalidArgument {
			t.Errorf("endpoint %q: code %v, want %v", endpoint, code, kv.InvalidArgument)
		}
		text := err.Error()
		if strings.Contains(text, "\n") {
			t.Errorf("endpoint %q: the error contains a line break: %q", endpoint, text)
		}
		if !strings.Contains(text, "write it as") && !strings.Contains(text, "the form HOST:PORT") && !strings.Contains(text, "use ") {
			t.Errorf("endpoint %q: the error %q does not contain the correct format", endpoint, text)
		}
	}
}

func TestValidEndpoints(t *testing.T) {
	t.Parallel()
	for _, endpoint := range []string{"a:1", ":1", "[::1]:1", "[fe80::1%eth0]:1", "http://a:1/", "https://a:1", "unix:///s"} {
		c, err := client.New(client.Config{Endpoints: []string{endpoint}})
		if err != nil {
			t.Errorf("endpoint %q: %v", endpoint, err)
			continue
		}
		if err := c.Close(); err != nil {
			t.Error(err)
		}
	}
}

// If no endpoint accepts connections, the error contains each endpoint with the reason. It states
// that the request was not executed, also if the caller's context has a deadline.
func TestNoEndpointAcceptsConnections(t *testing.T) { virtual.Run(t, testNoEndpointAcceptsConnections) }

func testNoEndpointAcceptsConnections(t *testing.T) {
	endpoints := []string{"127.0.0.1:1", "127.0.0.1:2"}
	check := func(err error) error {
		if code := kv.CodeOf(err); code != kv.Unavailable {
			return fmt.Errorf("code %v, want %v: %w", code, kv.Unavailable, err)
		}
		if errors.Is(err, kv.ErrUnavailable) {
			return fmt.Errorf("the outcome is unknown, want an error for a request that was not sent: %w", err)
		}
		for _, want := range append(endpoints, "refused", "nothing was done") {
			if !strings.Contains(err.Error(), want) {
				return fmt.Errorf("the error does not contain %q: %w", want, err)
			}
		}
		return nil
	}
	c := open(t, client.Config{Endpoints: endpoints, Timeout: shortTimeout})
	_, err := kv.Get(t.Context(), c, "a", kv.Strong)
	if err := check(err); err != nil {
		t.Fatal(err)
	}
	_, err = kv.Put(t.Context(), c, "a", "b")
	if err := check(err); err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithTimeout(t.Context(), shortTimeout)
	defer cancel()
	_, err = kv.Put(ctx, c, "a", "b")
	if !errors.Is(err, context.DeadlineExceeded) {
		t.Errorf("the error does not match context.DeadlineExceeded: %v", err)
	}
	if err := check(err); err != nil {
		t.Error(err)
	}
	c = open(t, client.Config{Endpoints: endpoints})
	canceled, cancel := context.WithCancel(t.Context())
	cancel()
	if _, err := kv.Put(canceled, c, "a", "b"); !errors.Is(err, context.Canceled) {
		t.Errorf("put with a canceled context: %v, want %v", err, context.Canceled)
	}
}
