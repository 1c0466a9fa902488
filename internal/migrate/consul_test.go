package migrate

import "testing"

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
