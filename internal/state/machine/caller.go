package machine

import (
	"encoding/binary"
	"math/bits"

	"github.com/concord-kv/concord/kv"
)

// A command of a client has one of the caller flags. With flagCaller and flagToken, a
// trailer after the body identifies the caller. It ends with the length of the
// preceding part (2 bytes, little endian).
//
//	trailer = auth-revision name length                            flagCaller
//	trailer = mark (8 bytes, little endian) name length            flagToken
//
// The trailer of a caller with a token identifies the token only by its short ID
// ([kv.TokenID.Mark]). Whether the token is valid is decided when the command is applied.
//
// A command without a caller flag comes from the cluster itself or from the embedding
// program, and is always allowed.
const (
	flagCaller    = 1 << 0
	flagAnonymous = 1 << 2
	flagToken     = 1 << 3
	callerFlags   = flagCaller | flagAnonymous | flagToken
)

// AppendCaller adds the caller c to the command that starts at cmd[start]. If c is nil,
// the command has all rights.
func AppendCaller(cmd []byte, start int, c *kv.Caller) []byte {
	if c == nil {
		return cmd
	}
	flag, cmd := appendCaller(cmd, c)
	cmd[start+1] |= flag
	return cmd
}

// AppendMembersCaller adds the caller c to a configuration change that [EncodeMembers]
// has encoded. If c is nil, the change has all rights.
func AppendMembersCaller(context []byte, c *kv.Caller) []byte {
	if c == nil {
		return context
	}
	flagAt := len(context)
	flag, context := appendCaller(append(context, 0), c)
	context[flagAt] = flag
	return context
}

// appendCaller appends the caller c to a command, and returns the flag for the type of caller.
// If the user name is longer than any valid name, the caller is encoded as anonymous.
func appendCaller(dst []byte, c *kv.Caller) (flag byte, _ []byte) {
	if c.User == "" || len(c.User) > kv.MaxAuthName {
		return flagAnonymous, dst
	}
	start := len(dst)
	flag = flagCaller
	if c.Token != 0 {
		flag = flagToken
		dst = binary.LittleEndian.AppendUint64(dst, c.Token)
	} else {
		dst = binary.AppendUvarint(dst, c.AuthRevision)
	}
	dst = append(dst, c.User...)
	return flag, binary.LittleEndian.AppendUint16(dst, uint16(len(dst)-start))
}

// commandCaller is a [kv.Caller] that was decoded from a command. To avoid a copy, its name points
// into the command's bytes.
type commandCaller struct {
	name            []byte
	revision, token uint64
}

func commandCallerOf(c *kv.Caller) commandCaller {
	return commandCaller{name: []byte(c.User), revision: c.AuthRevision, token: c.Token}
}

// caller decodes the identity of the client that sent the command. The identity is stored at the
// end of d.data, and is removed from there.
func (d *decoder) caller(flags byte) (c commandCaller) {
	if bits.OnesCount8(flags&callerFlags) > 1 {
		d.fail(errUnknown)
	}
	if flags&(flagCaller|flagToken) == 0 || d.err != nil {
		return c
	}
	end := len(d.data) - 2
	if end < 0 || int(binary.LittleEndian.Uint16(d.data[end:])) > end {
		d.fail(errTruncated)
		return c
	}
	begin := end - int(binary.LittleEndian.Uint16(d.data[end:]))
	trailer := decoder{data: d.data[begin:end]}
	d.data = d.data[:begin:begin]
	if flags&flagToken == 0 {
		c.revision = trailer.uint()
	} else {
		mark := trailer.take(8)
		if mark != nil {
			c.token = binary.LittleEndian.Uint64(mark)
		}
	}
	c.name = trailer.data
	if len(c.name) == 0 { // after an error, data is nil
		d.fail(errTruncated)
	}
	return c
}
