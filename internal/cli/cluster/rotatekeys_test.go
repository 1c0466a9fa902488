package cluster

import (
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"testing"
	"time"

	"github.com/concord-kv/concord/client"
	"github.com/concord-kv/concord/internal/api/wire"
	"github.com/concord-kv/concord/kv"
)

func TestRotationStepOutlastsTheRequestTimeout(t *testing.T) {
	const timeout = 100 * time.Millisecond
	distant := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		time.Sleep(3 * timeout)
		w.Header().Set("Content-Type", "application/json")
		_ = json.NewEncoder(w).Encode(wire.KeyRotationResult{Step: kv.KeysUsed}) // the client may have left
	}))
	defer distant.Close()
	r := &keyRotation{wait: 20 * time.Second, cfg: client.Config{Endpoints: []string{distant.URL}, Timeout: timeout}}
	if result, err := r.step(t.Context()); err != nil || result.Step != kv.KeysUsed {
		t.Errorf("got step %v and the error %v, want step %v", result.Step, err, kv.KeysUsed)
	}
}
