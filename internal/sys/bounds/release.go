//go:build !smallbounds

package bounds

// Variable reports whether [Set] has an effect in this build.
const Variable = false

// Or returns usual.
func (Bound) Or(usual int) int { return usual }

// Set has no effect in this build.
func Set(map[Bound]int) {}
