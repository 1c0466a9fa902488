package httpapi

import (
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/concord-kv/concord/kv"
)

func TestRecentClients(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var r recentClients
		for i, c := range []struct {
			pause time.Duration
			user  string
			id    byte
			want  error
		}{
			{0, "a", 1, nil},
			{0, "a", 2, kv.ErrTooManyClients},
			{0, "b", 3, nil},
			{0, "c", 4, kv.ErrTooManyClients},
			{clientLifetime / 2, "a", 1, nil},
			{clientLifetime / 2, "a", 2, kv.ErrTooManyClients},
			{0, "c", 4, nil},
			{clientLifetime, "a", 2, nil},
		} {
			time.Sleep(c.pause)
			if err := r.admit(c.user, [16]byte{c.id}, 1); !errors.Is(err, c.want) {
				t.Errorf("step %d: got %v, want %v", i, err, c.want)
			}
		}
		if len(r.byID) != 1 || len(r.perUser) != 1 {
			t.Errorf("got %d clients of %d users, want only the last one", len(r.byID), len(r.perUser))
		}
	})
}
