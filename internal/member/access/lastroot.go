package access

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/concord-kv/concord/internal/state/auth"
	"github.com/concord-kv/concord/kv"
)

// The state machine lets the last root token end if the user root exists, even if this user has no password. That rule cannot change,
// because all versions must apply a log entry with the same result. A member therefore makes a stricter check before it proposes.
//
// Two concurrent requests could each pass that check by counting on the token that the other one ends. So each request first announces
// its token in a key, and does not count on the tokens that were announced earlier.
const (
	// endingPrefix, followed by a token ID, is the key that announces the revocation or suspension of this token.
	endingPrefix = kv.ReservedPrefix + "ending/"
	// endingTTL is the lifetime of such a key. It is much longer than a request normally takes.
	endingTTL = time.Minute
)

// checkRootRemains returns [kv.ErrLastRoot] if the revocation or suspension of a token would lock all administrators out.
func (a *Access) checkRootRemains(ctx context.Context, id kv.TokenID) error {
	others, needed, err := a.otherRootTokens(ctx, id)
	if err != nil || !needed {
		return err
	}
	if len(others) == 0 {
		return kv.ErrLastRoot
	}
	announcedEarlier, err := a.announceEnd(ctx, id)
	if err != nil {
		return err
	}
	// Read the tokens again, because another token may have ended meanwhile, and its announcement may have expired.
	others, needed, err = a.otherRootTokens(ctx, id)
	if err != nil || !needed {
		return err
	}
	for _, other := range others {
		if !announcedEarlier[endingKey(other)] {
			return nil
		}
	}
	return kv.WithNextStep(kv.ErrLastRoot, "a recent request ends the other root token; if that token remains, try again in a minute")
}

// otherRootTokens calls [auth.Tables.OtherRootTokens] for the caller in ctx, with linearizable consistency.
func (a *Access) otherRootTokens(ctx context.Context, id kv.TokenID) (others []kv.TokenID, needed bool, _ error) {
	var caller auth.Subject
	tables, _, err := a.readAuth(ctx, func(s auth.Subject) error {
		caller = s
		return nil
	})
	if err != nil || !caller.IsRoot() { // the state machine denies other callers
		return nil, false, err
	}
	others, needed = tables.OtherRootTokens(id, &caller)
	return others, needed, nil
}

func endingKey(id kv.TokenID) string { return endingPrefix + id.String() }

// announceEnd writes the key that announces the end of a root token. It returns the set of such keys that were created before this one.
func (a *Access) announceEnd(ctx context.Context, id kv.TokenID) (earlier map[string]bool, _ error) {
	own, cancel := withoutCaller(ctx)
	defer cancel()
	// Ignore other errors, because a revocation must succeed even if the disk or the memory is full.
	if _, err := a.host.Put(own, endingKey(id), "", kv.WithTTL(endingTTL)); kv.CodeOf(err) == kv.Unavailable {
		return nil, err
	}
	prefix := []byte(endingPrefix)
	announced, err := a.host.Range(own, kv.Range{Key: prefix, End: kv.Prefix(prefix)})
	if err != nil {
		return nil, err
	}
	slices.SortFunc(announced.KVs, func(a, b kv.KeyValue) int { return cmp.Compare(a.CreateRevision, b.CreateRevision) })
	earlier = map[string]bool{}
	for _, k := range announced.KVs {
		if string(k.Key) == endingKey(id) {
			break
		}
		earlier[string(k.Key)] = true
	}
	return earlier, nil
}

// withoutCaller returns a context that ends with ctx, but has neither its caller nor its request ID.
func withoutCaller(ctx context.Context) (context.Context, context.CancelFunc) {
	own, cancel := context.WithCancel(context.Background())
	stop := context.AfterFunc(ctx, cancel)
	return own, func() {
		stop()
		cancel()
	}
}
