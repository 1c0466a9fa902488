package machine

import "testing"

func TestOnlyKeepsTime(t *testing.T) {
	for name, c := range map[string]struct {
		command []byte
		want    bool
	}{
		"renewal":             {EncodeKeepAlive(nil, 1, 2), true},
		"time":                {EncodeExpire(nil, 300, nil, nil), true},
		"time with a trailer": {append(EncodeExpire(nil, 300, nil, nil), 1, 2), true},
		"expired lease":       {EncodeExpire(nil, 300, []ExpiredLease{{ID: 1}}, nil), false},
		"expired key":         {EncodeExpire(nil, 300, nil, []ExpiredKey{{Key: []byte("a")}}), false},
		"revocation":          {EncodeRevoke(nil, 1), false},
		"empty":               {nil, false},
	} {
		if got := OnlyKeepsTime(c.command); got != c.want {
			t.Errorf("%s: got %t, want %t", name, got, c.want)
		}
	}
}
