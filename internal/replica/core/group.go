package core

import "encoding/binary"

// Group contains commands from concurrent calls on one member. The commands are
// forwarded, appended to the log and applied together.
type Group struct {
	// Seq numbers the groups of one process from 1.
	Seq uint64
	// RequiredTerm, if not 0, restricts who may append these commands to the log: only this member,
	// and only as the leader of that term.
	RequiredTerm uint64
	// Count is the number of commands in Data.
	Count int
	// Data contains the commands. The length of each command precedes it, as a uvarint.
	Data []byte
	// CreatedAt is when the first command was added to this Group, on the monotonic clock of
	// [Input.Now]. If it is 0, [Core] uses the time at which it receives the Group.
	CreatedAt int64

	lengthBytes int // size of the lengths in Data

	// Only the core uses the following fields.
	sentTerm uint64 // term of the leader that received the group; 0: not sent
	stream   uint64 // stream number of the group at that leader
}

// Add appends a copy of cmd.
func (g *Group) Add(cmd []byte) {
	n := len(g.Data)
	g.Data = binary.AppendUvarint(g.Data, uint64(len(cmd)))
	g.lengthBytes += len(g.Data) - n
	g.Data = append(g.Data, cmd...)
	g.Count++
}

// CommandBytes returns the total size of the commands, without their length prefixes.
func (g *Group) CommandBytes() int64 { return int64(len(g.Data) - g.lengthBytes) }
