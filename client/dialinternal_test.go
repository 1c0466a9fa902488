package client

import (
	"testing"
	"time"

	"github.com/concord-kv/concord/test/harness/virtual"
)

// gRPC keeps dialing a learned endpoint and the current one. A machine that is switched off fails
// each attempt after about 3 s.
func TestUnusedEndpointTakesNoToken(t *testing.T) { virtual.Run(t, testUnusedEndpointTakesNoToken) }

func testUnusedEndpointTakesNoToken(t *testing.T) {
	virtual.DelayDials(func(string) time.Duration { return 3 * time.Second })
	c, err := New(Config{Endpoints: []string{"127.0.0.1:1"}})
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	c.current.Load().conn.Load().Connect()
	time.Sleep(time.Minute)
	for taken := range budgetTokens {
		if !c.budget.takeForRenewal() {
			t.Fatalf("only %d tokens are left", taken)
		}
	}
}
