package report

import "github.com/concord-kv/concord/kv"

// WaitingReason is the [kv.ConfigReader.Reason] of an instance that has new values, and waits for
// its turn to use them. Members of 0.8.0 reject a report with an unknown field, so this state has
// no field of its own.
//
// The field Rejected stays 0. 'concord apply --undo-if' would otherwise undo the change.
const WaitingReason = "waiting for its turn"

// IsWaiting reports whether the instance waits for its turn; see [WaitingReason].
func IsWaiting(r *kv.ConfigReader) bool { return r.Rejected == 0 && r.Reason == WaitingReason }

// SettlingReason is the [kv.ConfigReader.Reason] of an instance that runs with new values, which do
// not count as good yet. Its revision does not show this if the change has only deleted keys.
const SettlingReason = "settling"

// OwesVerdict reports whether the instance has values that it has neither accepted nor rejected.
func OwesVerdict(r *kv.ConfigReader) bool { return IsWaiting(r) || IsSettling(r) }

// IsSettling reports whether the instance tests new values; see [SettlingReason].
func IsSettling(r *kv.ConfigReader) bool { return r.Rejected == 0 && r.Reason == SettlingReason }
