//go:build long

package need

// IsLong reports whether the build tag long is set.
const IsLong = true
