//go:build !long

package need

const hasTagLong = false
