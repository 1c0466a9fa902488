//go:build !linux && !darwin

package suspend

import "time"

func measure() time.Duration { return 0 }
