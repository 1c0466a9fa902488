package client

import (
	"context"
	"math/rand/v2"
	"sync/atomic"
	"time"

	"github.com/concord-kv/concord/internal/keys/retry"
)

const (
	budgetTokens = 6
	// renewalTokens is the part of the budget that only renewals of leases may use.
	renewalTokens = 3
	commonTokens  = budgetTokens - renewalTokens
	// stallsPerToken is the time in which one token returns, as a multiple of [Config.Stall].
	stallsPerToken = 5
	// maxPauseStalls limits each pause of work that waits for a token, in the same unit.
	maxPauseStalls = 2
	// responsesPerToken is the number of prompt responses that return one token.
	responsesPerToken = 10
)

// budget limits the work that timeouts cause. A client cannot tell a hanging member from a slow
// cluster, so without a limit, the reactions of a fleet would keep an overload alive. Each reaction
// costs one token, and a call that gets none keeps waiting.
type budget struct {
	stall time.Duration
	began time.Time
	// fullAt is the time since began at which all tokens are back.
	fullAt  atomic.Int64
	redials *redials
}

func newBudget(stall time.Duration) *budget {
	return &budget{stall: stall, began: time.Now(), redials: newRedials(stall)}
}

func (b *budget) tokenTime() time.Duration { return stallsPerToken * b.stall }

// retryPause is the time after which waiting work looks at its conditions again.
func (b *budget) retryPause() time.Duration { return b.stall / 4 }

// pauseFor returns the time after which work that got none of its tokens should ask again. The
// random part gives all waiting work the same chance. The limit notices tokens that return early.
func (b *budget) pauseFor(tokens time.Duration) time.Duration {
	untilFull := time.Duration(b.fullAt.Load()) - time.Since(b.began)
	untilToken := untilFull - (tokens-1)*b.tokenTime()
	if untilToken < b.retryPause() {
		return b.retryPause()
	}
	return min(untilToken, maxPauseStalls*b.stall) + rand.N(b.retryPause()+1)
}

// take reports whether it has taken a token for work other than a renewal.
func (b *budget) take() bool { return b.takeOf(commonTokens) }

// takeForRenewal reports whether it has taken a token.
func (b *budget) takeForRenewal() bool { return b.takeOf(budgetTokens) }

// takeOf takes a token, unless more than the given number would then be in use.
func (b *budget) takeOf(tokens time.Duration) bool {
	for {
		now := time.Since(b.began)
		old := b.fullAt.Load()
		fullAt := max(time.Duration(old), now) + b.tokenTime()
		if fullAt-now > tokens*b.tokenTime() {
			return false
		}
		if b.fullAt.CompareAndSwap(old, int64(fullAt)) {
			return true
		}
	}
}

// await is like take, but waits for a token until ctx ends.
func (b *budget) await(ctx context.Context) bool {
	for ctx.Err() == nil {
		if b.take() {
			return true
		}
		retry.Sleep(ctx, b.pauseFor(commonTokens))
	}
	return false
}

// recordResponse returns a part of a token if the request was answered promptly. A busy client of
// a healthy cluster thus has its whole budget for the next failure.
func (b *budget) recordResponse(sent time.Time) {
	b.redials.recordProgress()
	now := time.Since(b.began)
	isPrompt := now-sent.Sub(b.began) < b.stall
	if isPrompt && time.Duration(b.fullAt.Load()) > now {
		b.fullAt.Add(-int64(b.tokenTime() / responsesPerToken))
	}
}
