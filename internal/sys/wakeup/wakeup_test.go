package wakeup

import (
	"testing"
	"testing/synctest"
	"time"
)

func TestTasksWakeUpTogether(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		second := time.Now().Truncate(time.Second).Add(time.Second)
		time.Sleep(30 * time.Millisecond)
		slow := After(time.Second)
		time.Sleep(100 * time.Millisecond)
		var fast time.Time
		for range 4 {
			fast = <-After(time.Second / 4)
		}
		if got := <-slow; !got.Equal(second) || !fast.Equal(second) {
			t.Errorf("the tasks woke up at %v and %v, want both at %v", got, fast, second)
		}
	})
}

func TestDelay(t *testing.T) {
	for offset, want := range map[time.Duration]time.Duration{
		0: time.Second, 300 * time.Millisecond: 700 * time.Millisecond, 999 * time.Millisecond: time.Second,
	} {
		if got := delay(time.Unix(1000, 0).Add(offset), time.Second); got != want {
			t.Errorf("%v after a full second: delay %v, want %v", offset, got, want)
		}
	}
}
