//go:build !linux

package daemon

// IncreaseTimerSlack does nothing, because only Linux has a timer slack.
func IncreaseTimerSlack() {}
