package migrate

import (
	"net/http"
	"strings"
	"testing"
)

func TestConsulURL(t *testing.T) {
	for _, c := range []struct {
		address string
		secure  bool
		want    string
	}{
		{"consul", false, "http://consul:8500"}, {"consul", true, "https://consul:8500"}, {"consul:80", false, "http://consul:80"},
		{"http://consul/ui", true, "http://consul:8500/ui"}, {"https://consul", false, "https://consul"},
		{"::1", false, "http://[::1]:8500"}, {"[::1]", false, "http://[::1]:8500"},
	} {
		if got, ok := ConsulURL(c.address, c.secure); !ok || got.String() != c.want {
			t.Errorf("%s: got %v, want %s", c.address, got, c.want)
		}
	}
}

func TestConsulChangedKey(t *testing.T) {
	err := new(Consul).decode(strings.NewReader(`[{"Key":"a"},{"Key":"lat\ufffdn"}]`))
	if err == nil || !strings.Contains(err.Error(), "not UTF-8") {
		t.Errorf("got %v, want an error about the bytes that Consul has replaced", err)
	}
}

func TestConsulRedirect(t *testing.T) {
	err := consulError(&http.Response{StatusCode: http.StatusMovedPermanently, Header: http.Header{"Location": {"./"}}, Body: http.NoBody})
	if !strings.Contains(err.Error(), `redirects to "./"`) {
		t.Errorf("got %v, want an error with the target of the redirect", err)
	}
}
