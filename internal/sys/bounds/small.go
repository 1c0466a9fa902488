//go:build smallbounds

package bounds

import "cmp"

// Variable reports whether [Set] has an effect in this build.
const Variable = true

var current map[Bound]int

// Or returns the value that [Set] has given to b, or else usual.
func (b Bound) Or(usual int) int { return cmp.Or(current[b], usual) }

// Set replaces all values for the whole process. No member may run during the call.
func Set(values map[Bound]int) { current = values }
