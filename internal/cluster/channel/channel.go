// Package channel names the connections between two members. It is separate from package transport
// so that the deterministic core of a replica imports no code that does I/O.
package channel

import "fmt"

// Kind selects one of the three connections to a peer. Messages to one peer on one
// channel arrive in order or are lost. There is no order between channels.
type Kind uint8

// The channels.
const (
	// Control is the channel for small and urgent messages: votes, heartbeats, read index requests.
	Control Kind = iota
	// Append is the channel for log entries and their acknowledgements.
	Append
	// Bulk is for large messages that are not urgent.
	Bulk
)

// String returns the name of the channel.
func (k Kind) String() string {
	names := [...]string{"control", "append", "bulk", "stream", "call"}
	if int(k) < len(names) {
		return names[k]
	}
	return fmt.Sprintf("Channel(%d)", uint8(k))
}
