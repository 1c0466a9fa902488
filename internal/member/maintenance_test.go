package member

import (
	"testing"
	"time"

	"github.com/concord-kv/concord/internal/storage/vfs"
	"github.com/concord-kv/concord/kv"
	services "github.com/concord-kv/concord/service"
)

func TestNewServiceFeaturesNeedAllMembers(t *testing.T) {
	t.Parallel()
	n, ctx := open(t, "data", withFS(new(vfs.Mem)), withLevel(1)), t.Context()
	_, err := services.Put(ctx, n, services.Instance{Service: "web", ID: "a", Address: "10.0.0.1", Port: 80}, time.Hour)
	checkErr(t, "register", err, nil)
	checkErr(t, "disable", services.Disable(ctx, n, "web", "a", ""), kv.ErrUnsupported)
	for _, in := range []services.Instance{{ID: "a/b"}, {Tags: []string{"a b"}}, {Check: &services.Check{URL: "/", Method: "HEAD"}}} {
		in.Service, in.Address, in.Port = "web", "127.0.0.1", 1
		_, err := services.Put(ctx, n, in, time.Hour)
		checkErr(t, "register with a new feature", err, kv.ErrUnsupported)
	}
}
