//go:build !linux

package daemon

// IncreaseTimerSlack does nothing, because only Linux has a configurable timer slack.
func IncreaseTimerSlack() {}
