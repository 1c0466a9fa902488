package servicesapi

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/concord-kv/concord/concordtest"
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
		f, leave := new(feeds).join(c.Node(0), "web")
		defer leave()
		time.Sleep(time.Second)
		if u := f.latest(); u.service == nil || len(u.service.Instances) != 1 {
			t.Errorf("got the service %v and the error %v, want one instance", u.service, u.err)
		}
	})
}
