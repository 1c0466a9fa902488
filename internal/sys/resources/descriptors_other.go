//go:build !linux

package resources

// OpenDescriptors returns 0, because the number of open file descriptors is unknown on this system.
func OpenDescriptors() int { return 0 }

// DescriptorLimit returns 0, because the limit is unknown on this system.
func DescriptorLimit() int { return 0 }
