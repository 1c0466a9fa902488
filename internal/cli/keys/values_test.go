package keys

import (
	"testing"

	"github.com/concord-kv/concord/internal/input/flagvalue"
	"github.com/concord-kv/concord/kv"
)

func TestTTLLeft(t *testing.T) {
	for _, c := range []struct {
		expires, now kv.Time
		want         string
	}{{0, 5, "-"}, {1500, 500, "1s"}, {500, 1500, "0s"}} {
		if got := ttlLeft(c.expires, c.now); got != c.want {
			t.Errorf("ttlLeft(%d, %d) = %q, want %q", c.expires, c.now, got, c.want)
		}
	}
}

func TestNumberFlags(t *testing.T) {
	for _, text := range []string{"", "-1", "x", "1.5", "9223372036854775808", "0x1"} {
		var n flagvalue.NonNegative
		var c revisionCondition
		if err := n.Set(text); err == nil {
			t.Errorf("nonNegative.Set(%q): value %v, want an error", text, n)
		}
		if err := c.Set(text); err == nil || c.isSet {
			t.Errorf("revisionCondition.Set(%q): value %+v, error %v; want an error and isSet false", text, c, err)
		}
	}
	var c revisionCondition
	if err := c.Set("0"); err != nil || !c.isSet || c.revision != 0 || c.String() != "0" {
		t.Errorf("Set(\"0\"): %+v, text %q, error %v; want revision 0 and isSet true", c, c.String(), err)
	}
	if got := (revisionCondition{}).String(); got != "" {
		t.Errorf("text without a condition: %q, want none", got)
	}
}
