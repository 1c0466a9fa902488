package access

import (
	"time"

	"github.com/concord-kv/concord/internal/state/auth"
	"github.com/concord-kv/concord/kv"
)

// Expired reports whether the access token with a [kv.TokenID.Mark] has expired by the clock of this machine. After
// downtime, the state machine deletes it only later.
func Expired(t *auth.Tables, mark uint64) bool {
	deadline := t.Deadline(mark)
	return deadline != 0 && t.Enabled() && time.Now().UnixMilli() >= deadline
}

// ignoredDowntime keeps the reported expiry constant although clocks differ.
const ignoredDowntime = 10 * time.Second

// withRealExpiry subtracts the downtime of the cluster from the remaining time of the tokens.
func withRealExpiry(t *auth.Tables, now kv.Time, tokens ...kv.AccessToken) []kv.AccessToken {
	for i := range tokens {
		deadline := t.Deadline(tokens[i].ID.Mark())
		left := max(0, time.Until(time.UnixMilli(deadline)))
		if deadline != 0 && (left == 0 || left+ignoredDowntime < tokens[i].Expires.Sub(now)) {
			tokens[i].Expires = max(1, now.Add(left))
		}
	}
	return tokens
}
