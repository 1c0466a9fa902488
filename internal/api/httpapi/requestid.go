package httpapi

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/binary"
	"fmt"
	"regexp"
	"strconv"
	"strings"

	"github.com/concord-kv/concord/internal/api/wire"
	"github.com/concord-kv/concord/internal/layout/requestid"
	"github.com/concord-kv/concord/internal/layout/trust"
	"github.com/concord-kv/concord/kv"
)

var requestIDPattern = regexp.MustCompile(`^([A-Za-z0-9_-]{16,64}):([1-9][0-9]{0,17})$`)

// maxIdempotencyKey is the maximum length of the header Idempotency-Key in bytes.
const maxIdempotencyKey = 255

// admitRequestID returns the [kv.RequestID] with which the store detects retries of this HTTP
// request. It fails if the user has recently sent too many different client IDs or idempotency
// keys.
func (r *Request) admitRequestID() (id kv.RequestID, err error) {
	user := ""
	if c := kv.CallerOf(r.ctx); c != nil {
		user = trust.AuthorName(c)
		// Identify an access token by its ID as well as its name, because names can be reused.
		// Otherwise a new token could repeat a request ID of the old token, and receive a saved
		// result that it may not read.
		if strings.HasPrefix(user, "token:") {
			user += " " + strconv.FormatUint(c.Token, 16)
		}
	}
	if keys := r.Header[wire.IdempotencyHeader]; len(keys) > 0 {
		if strings.Trim(keys[0], `"`) == "" || len(keys[0]) > maxIdempotencyKey {
			return id, Invalid("the header Idempotency-Key must have 1 to 255 bytes", "send a random text, such as a UUID")
		}
		id = kv.RequestID{Client: wire.HTTPClientID(user, r.Method+" "+r.URL.RequestURI()+" "+keys[0]), Seq: requestid.Fingerprint(nil)}
		return id, r.Member.idempotencyKeys.admit(trust.Account(user), id.Client, keysPerUser)
	}
	parts := requestIDPattern.FindStringSubmatch(cmp.Or(r.Header.Get(wire.RequestIDHeader), r.Params.Text(wire.RequestIDParam)))
	if parts == nil {
		return id, Invalid("invalid header Concord-Request-ID or parameter request-id",
			"write CLIENT:NUMBER; CLIENT is 16 to 64 random letters, digits, - or _, and NUMBER counts its requests from 1")
	}
	id.Client = wire.HTTPClientID(user, parts[1])
	id.Seq, _ = strconv.ParseUint(parts[2], 10, 64) // the pattern has checked it
	return id, r.Member.clients.admit(trust.Account(user), id.Client, clientsPerUser)
}

// Seed returns bytes that are derived from the request ID: they are equal for all retries of a
// request, and differ between requests. It returns nil if the request has no request ID.
func (r *Request) Seed() []byte {
	if r.once == nil {
		return nil
	}
	seq := r.once.id.Seq
	if requestid.IsFingerprint(seq) {
		seq = 1
	}
	sum := sha256.Sum256(binary.BigEndian.AppendUint64(r.once.id.Client[:], seq))
	return sum[:]
}

// Repeatable returns a store for writes that are safe to execute twice. It sends them without the
// request ID, which stays available for the one write that must not be repeated.
func (r *Request) Repeatable() Store {
	if r.once == nil {
		return r.Store
	}
	return r.once.Store
}

// UnlessDone returns nil if r is a retry of a write that has already succeeded, and otherwise the
// given error. Call it before rejecting a write: for example, a retried delete must not fail with
// "not found".
//
// Pass any key that the client may read and write. The key is not changed.
func (r *Request) UnlessDone(key string, refusal error) error {
	if r.once == nil {
		return refusal
	}
	t := Never(kv.Op{Kind: kv.OpDelete, Key: []byte(key)})
	t.ID = r.once.id
	res, err := r.once.Store.Txn(r.ctx, t)
	if err == nil && !res.Succeeded {
		return refusal
	}
	return err
}

// Never wraps op in a transaction whose condition is always false.
//
// Use it to detect a retry without writing anything. If the store has seen the transaction's
// request ID before, it returns the original request's result.
func Never(op kv.Op) kv.Txn {
	return kv.Txn{Compare: []kv.Compare{{Key: op.Key, Target: kv.CompareMod, Relation: kv.Less}}, Success: []kv.Op{op}}
}

// onceStore attaches a request ID to write transactions until the first one returns without an
// error. Reusing the ID after an error is safe, because the store does not remember failed
// requests.
type onceStore struct {
	Store
	id   kv.RequestID
	used bool
}

func (s *onceStore) Txn(ctx context.Context, t kv.Txn) (kv.TxnResult, error) {
	if s.used || t.ReadOnly() {
		return s.Store.Txn(ctx, t)
	}
	t.ID = s.id
	res, err := s.Store.Txn(ctx, t)
	s.used = err == nil
	if s.used {
		err = checkResult(&t, &res)
	}
	if err != nil {
		return kv.TxnResult{}, err
	}
	return res, nil
}

// checkResult returns an error if the result res does not match the operations of t. A mismatch
// means that the request ID was used before, and the store has returned the result of that earlier
// request.
func checkResult(t *kv.Txn, res *kv.TxnResult) error {
	ops := t.Success
	if !res.Succeeded {
		ops = t.Failure
	}
	switch {
	case !res.Succeeded && len(res.Ops) == 0 && len(ops) > 0: // see Never
		return fmt.Errorf("%w, according to the first request with this ID; nothing was done", wire.ErrConditionFailed)
	case len(ops) != len(res.Ops), !res.Succeeded && len(t.Compare) == 0:
		return wire.ErrRequestIDReused
	}
	for i := range ops {
		if ops[i].Kind != res.Ops[i].Kind {
			return wire.ErrRequestIDReused
		}
		if ops[i].Kind == kv.OpTxn {
			if err := checkResult(ops[i].Txn, res.Ops[i].Txn); err != nil {
				return err
			}
		}
	}
	return nil
}
