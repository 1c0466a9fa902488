package replica

import (
	"encoding/binary"
	"errors"
	"fmt"
)

// Format of the data of a log entry. Integers are little-endian; v is a
// uvarint.
//
//	header         version u8 = 1 | cluster time i64 ms
//	               version u8 = 2 | cluster time i64 ms | wall-clock time i64 ms
//	normal entry   header | group…
//	group          origin u64 | incarnation u64 | sequence v | count v | length v | data
//	data           count times: length v | command
//	change         header | origin u64 | incarnation u64 | id u64 | context
//
// A change is stored in the Context of a raftpb.ConfChangeV2. Entries without data are
// created by raft and contain no commands.
const (
	payloadVersion = 1
	payloadHeader  = 9
	wallVersion    = 2
	wallHeader     = 17
	changeFields   = 24
	// maxGroupHeader is the maximum size in bytes of the header before each [Group] in a log entry.
	maxGroupHeader = 16 + 3*binary.MaxVarintLen64
)

var errInvalidEntry = errors.New("replica: invalid log entry")

// encodedGroup is a group of commands in a log entry or in a forwarded message.
type encodedGroup struct {
	origin, incarnation, seq uint64
	count                    int // of commands
	data                     []byte
}

// appendPayloadHeader appends the header of an entry. If wall is 0, it writes the header of version
// 1, which has no wall-clock time.
func appendPayloadHeader(dst []byte, time, wall int64) []byte {
	if wall == 0 {
		return binary.LittleEndian.AppendUint64(append(dst, payloadVersion), uint64(time))
	}
	dst = binary.LittleEndian.AppendUint64(append(dst, wallVersion), uint64(time))
	return binary.LittleEndian.AppendUint64(dst, uint64(wall))
}

func appendGroup(dst []byte, g encodedGroup) []byte {
	dst = binary.LittleEndian.AppendUint64(dst, g.origin)
	dst = binary.LittleEndian.AppendUint64(dst, g.incarnation)
	dst = binary.AppendUvarint(dst, g.seq)
	dst = binary.AppendUvarint(dst, uint64(g.count))
	dst = binary.AppendUvarint(dst, uint64(len(g.data)))
	return append(dst, g.data...)
}

// payloadTime splits the data of a log entry into its monotonic timestamp, its wall-clock time, and
// the rest.
func payloadTime(data []byte) (time, wall int64, rest []byte, err error) {
	size := payloadHeader
	if len(data) > 0 && data[0] == wallVersion {
		size = wallHeader
	}
	switch {
	case len(data) < size:
		return 0, 0, nil, fmt.Errorf("%w: the data has only %d bytes, which is less than the size of the header", errInvalidEntry, len(data))
	case data[0] == wallVersion:
		wall = int64(binary.LittleEndian.Uint64(data[payloadHeader:]))
		if wall == 0 {
			return 0, 0, nil, fmt.Errorf("%w: the wall-clock time is missing", errInvalidEntry)
		}
	case data[0] != payloadVersion:
		return 0, 0, nil, fmt.Errorf("%w: unknown version %d", errInvalidEntry, data[0])
	}
	time = int64(binary.LittleEndian.Uint64(data[1:]))
	if time < 0 {
		return 0, 0, nil, fmt.Errorf("%w: negative cluster time %d", errInvalidEntry, time)
	}
	return time, wall, data[size:], nil
}

func parseGroup(data []byte) (g encodedGroup, rest []byte, err error) {
	if len(data) < 16 {
		return g, nil, fmt.Errorf("%w: truncated group", errInvalidEntry)
	}
	g.origin = binary.LittleEndian.Uint64(data)
	g.incarnation = binary.LittleEndian.Uint64(data[8:])
	data = data[16:]
	var header [3]uint64
	for i := range header {
		n := 0
		header[i], n = binary.Uvarint(data)
		if n <= 0 {
			return g, nil, fmt.Errorf("%w: invalid group header", errInvalidEntry)
		}
		data = data[n:]
	}
	seq, count, length := header[0], header[1], header[2]
	// A command takes at least one byte.
	if length > uint64(len(data)) || count > length || count == 0 {
		return g, nil, fmt.Errorf("%w: invalid header of a group of commands: it specifies %d commands in %d bytes, and %d bytes follow",
			errInvalidEntry, count, length, len(data))
	}
	g.seq = seq
	g.count = int(count)
	g.data = data[:length:length]
	rest = data[length:]
	return g, rest, nil
}

// appendCommands appends the commands of g to dst. The appended slices point into g.data.
func appendCommands(dst [][]byte, g encodedGroup) ([][]byte, error) {
	rest := g.data
	for i := range g.count {
		size, n := binary.Uvarint(rest)
		if n <= 0 || size > uint64(len(rest)-n) {
			return dst, fmt.Errorf("%w: command %d of %d is truncated", errInvalidEntry, i+1, g.count)
		}
		rest = rest[n:]
		dst = append(dst, rest[:size:size])
		rest = rest[size:]
	}
	if len(rest) != 0 {
		return dst, fmt.Errorf("%w: %d unexpected bytes after the last command", errInvalidEntry, len(rest))
	}
	return dst, nil
}

// CommandsOf returns the commands in the data of a normal log entry. They point into data.
func CommandsOf(data []byte) (commands [][]byte, err error) {
	if len(data) == 0 {
		return nil, nil
	}
	_, _, rest, err := payloadTime(data)
	if err != nil {
		return nil, err
	}
	for len(rest) > 0 {
		var g encodedGroup
		if g, rest, err = parseGroup(rest); err != nil {
			return nil, err
		}
		if commands, err = appendCommands(commands, g); err != nil {
			return nil, err
		}
	}
	return commands, nil
}

// encodedChange is the content of the field raftpb.ConfChangeV2.Context in a log entry.
type encodedChange struct {
	time, wall              int64 // in milliseconds
	origin, incarnation, id uint64
	context                 []byte
}

func appendChange(dst []byte, c encodedChange) []byte {
	dst = appendPayloadHeader(dst, c.time, c.wall)
	dst = binary.LittleEndian.AppendUint64(dst, c.origin)
	dst = binary.LittleEndian.AppendUint64(dst, c.incarnation)
	dst = binary.LittleEndian.AppendUint64(dst, c.id)
	return append(dst, c.context...)
}

func parseChange(data []byte) (c encodedChange, err error) {
	time, wall, rest, err := payloadTime(data)
	if err != nil {
		return c, err
	}
	if len(rest) < changeFields {
		return c, fmt.Errorf("%w: truncated membership change", errInvalidEntry)
	}
	return encodedChange{
		time:        time,
		wall:        wall,
		origin:      binary.LittleEndian.Uint64(rest),
		incarnation: binary.LittleEndian.Uint64(rest[8:]),
		id:          binary.LittleEndian.Uint64(rest[16:]),
		context:     rest[changeFields:],
	}, nil
}
