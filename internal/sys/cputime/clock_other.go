//go:build !linux && !darwin && !freebsd

package cputime

import "time"

var epoch = time.Now()

func threadTime() time.Duration { return time.Since(epoch) }
