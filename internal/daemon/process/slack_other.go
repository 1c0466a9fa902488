//go:build !linux

package process

// IncreaseTimerSlack does nothing, because only Linux has a timer slack.
func IncreaseTimerSlack() {}
