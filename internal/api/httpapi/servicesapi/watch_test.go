package servicesapi

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/concord-kv/concord/concordtest"
	"github.com/concord-kv/concord/internal/api/httpapi"
	"github.com/concord-kv/concord/service"
)

// TestFeedWithoutQuorum checks that a stream with the parameter consistency=eventual can start
// without a quorum.
func TestFeedWithoutQuorum(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := concordtest.Start(t, 3)
		if _, err := service.Put(t.Context(), c.Node(0), service.Instance{Service: "web", Address: "10.0.0.1", Port: 80}, time.Hour); err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Second)
		c.Kill(1)
		c.Kill(2)
		time.Sleep(time.Minute)
		f, leave := new(httpapi.Feeds[snapshot]).Join("web", followStates(c.Node(0), "web"))
		defer leave()
		healthy, leaveHealthy := new(httpapi.Feeds[healthyList]).Join("web", followHealthy(c.Node(0), "web"))
		defer leaveHealthy()
		time.Sleep(time.Second)
		if u := f.Latest(); u.Value == nil || len(u.Value.service.Instances) != 1 {
			t.Errorf("got the service %v and the error %v, want one instance", u.Value, u.Err)
		}
		if u := healthy.Latest(); u.Value == nil || u.Value.count() != 1 {
			t.Errorf("got the healthy instances %v and the error %v, want one", u.Value, u.Err)
		}
	})
}
