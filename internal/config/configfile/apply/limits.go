package apply

import (
	"errors"
	"strings"

	"github.com/concord-kv/concord/kv"
)

// IsTooLarge reports whether a transaction has failed because it exceeds a limit for requests.
func IsTooLarge(err error) bool {
	return errors.Is(err, kv.ErrTooManyOps) || errors.Is(err, kv.ErrRequestTooLarge)
}

// CheckLimits returns an error if the plan's transaction exceeds the request limits l. The
// comparisons that [Plan.DependOn] adds are not counted, because the caller can drop them.
func (p *Plan) CheckLimits(l kv.Limits) error {
	_, err := l.WithDefaults().CheckTxn(&kv.Txn{Compare: p.compare, Success: p.ops})
	return err
}

// CheckQuota returns an error that wraps [kv.ErrQuotaExceeded] if the plan increases the number or
// the size of the keys beyond a limit of q.
func (p *Plan) CheckQuota(q kv.Quota) error {
	var keys, bytes int64
	for _, c := range p.Changes {
		if !strings.HasPrefix(c.Key, q.Prefix) {
			continue
		}
		if c.Old != nil {
			keys--
			bytes -= int64(len(c.Key) + len(c.Old))
		}
		if c.New != nil {
			keys++
			bytes += int64(len(c.Key) + len(c.New))
		}
	}
	check := func(unit string, used, added, limit int64) error {
		fits := limit == 0 || added <= 0 || used+added <= limit
		if fits {
			return nil
		}
		return kv.Errorf(kv.ResourceExhausted, "%w: the prefix %q uses %d of %d %s, and this write needs %d more",
			kv.ErrQuotaExceeded, q.Prefix, used, limit, unit, added)
	}
	if err := check("keys", q.Keys, keys, q.MaxKeys); err != nil {
		return err
	}
	return check("bytes", q.Bytes, bytes, q.MaxBytes)
}
