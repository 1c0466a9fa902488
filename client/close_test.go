package client_test

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/concord-kv/concord/client"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/test/harness/virtual"
)

func TestCloseEndsPauses(t *testing.T) {
	put := func(ctx context.Context, c *client.Client) error {
		_, err := kv.Put(ctx, c, "a", "b")
		return err
	}
	empty := filepath.Join(t.TempDir(), "jwt")
	if err := os.WriteFile(empty, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	cases := map[string]struct {
		cfg  client.Config
		call func(context.Context, *client.Client) error
	}{
		"between rounds": {call: put},
		"empty JWT":      {cfg: client.Config{JWTSource: "file:" + empty}, call: put},
		"ready": {
			cfg:  client.Config{ConnectTimeout: time.Nanosecond},
			call: func(_ context.Context, c *client.Client) error { return c.Ready(context.Background()) },
		},
		"learned endpoints": {
			cfg: client.Config{LearnMembers: true},
			call: func(ctx context.Context, c *client.Client) error {
				c.LearnedEndpoints(ctx)
				return kv.ErrClosed
			},
		},
	}
	for name, tc := range cases {
		virtual.Subtest(t, name, func(t *testing.T) {
			nobody := virtual.Listen(t)
			tc.cfg.Endpoints = []string{nobody.Addr().String()}
			_ = nobody.Close()
			c := open(t, tc.cfg)
			const closeAfter = 3333 * time.Millisecond
			time.AfterFunc(closeAfter, func() { _ = c.Close() })
			ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
			defer cancel()
			began := time.Now()
			if err := tc.call(ctx, c); !errors.Is(err, kv.ErrClosed) {
				t.Errorf("got %v, want ErrClosed", err)
			}
			if late := time.Since(began) - closeAfter; late != 0 {
				t.Errorf("the call has ended %v after Close", late)
			}
		})
	}
}

func TestCloseEndsWaitOfReportForToken(t *testing.T) {
	virtual.Run(t, func(t *testing.T) {
		members, c, _ := connectToBusyMembers(t, 1)
		members[0].silence()
		report := func(timeout time.Duration) error {
			ctx, cancel := context.WithTimeout(t.Context(), timeout)
			defer cancel()
			return c.ReportReader(ctx, kv.ConfigReader{})
		}
		for range 5 { // they use up the tokens
			_ = report(time.Millisecond)
		}
		time.AfterFunc(time.Millisecond, func() { _ = c.Close() })
		began := time.Now()
		if err := report(time.Minute); !errors.Is(err, kv.ErrClosed) || time.Since(began) > time.Millisecond {
			t.Errorf("got %v after %v, want ErrClosed at once", err, time.Since(began))
		}
	})
}
