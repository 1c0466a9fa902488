package keys_test

import (
	"encoding/json"
	"fmt"
	"testing"

	"github.com/concord-kv/concord/internal/keys/report"
	"github.com/concord-kv/concord/kv"
)

func TestManyOverriddenKeys(t *testing.T) {
	var keys []kv.KeyValue
	for i := range 5000 {
		keys = append(keys, kv.KeyValue{Key: fmt.Append(nil, "app/<<<<<<<<", i), ModRevision: kv.Revision(i)})
	}
	r := kv.ConfigReader{Keys: append(report.MarkOverridden(keys), "app/used")}
	encoded, err := json.Marshal(r)
	if err != nil || len(encoded) > 9<<10 {
		t.Errorf("the report has %d bytes (error %v), want at most 9 KiB", len(encoded), err)
	}
	got := report.Overridden(&r)
	if !got["app/<<<<<<<<4999"] || got["app/used"] {
		t.Errorf("got %v, want the newest overridden key, and not app/used", got)
	}
}
