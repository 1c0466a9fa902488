//go:build !linux

package daemon

// increaseTimerSlack does nothing, because only Linux has a timer slack.
func increaseTimerSlack() {}
