package profiles

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"testing"

	"github.com/concord-kv/concord/client"
)

// A removed member still responds until it has noticed its removal and stopped.
func TestAddressOfRemovedMemberIsDropped(t *testing.T) {
	members := []client.MemberStatus{{Member: client.MemberInfo{ID: "a1"}}}
	for id, want := range map[string]bool{"a1": true, "b2": false} {
		s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			w.Header().Set("Content-Type", "application/json")
			fmt.Fprintf(w, `{"asked": %q, "members": [{"id": "a1"}, {"id": "b2"}]}`, id)
		}))
		if got := leadsToMember(t.Context(), client.Config{}, s.URL, members); got != want {
			t.Errorf("the address of %s remains: %v, want %v", id, got, want)
		}
		s.Close()
	}
}
