package machine

import (
	"encoding/binary"
	"math"
	"net/netip"
	"unicode/utf8"

	"github.com/concord-kv/concord/kv"
)

// flagAuthor is set if a command has an author trailer, which needs feature level 2. This trailer
// describes who made the change. It follows the caller trailer, and ends with the length of its
// other fields (2 bytes, little endian). Each bit in the first byte means that one of the other
// fields exists.
//
//	trailer = bits (1 byte) [interface] [address] [name] [message] [reverts] [restores] [continues] length
//
// The state does not depend on the trailer. Only the journal stores it.
const flagAuthor = 1 << 5

const (
	authorInterface = 1 << iota
	authorAddress
	authorName
	authorMessage
	authorReverts
	authorRestores
	authorContinues
)

// embeddedAuthor identifies the application that embeds the member. The change history attributes a
// command to it if the command names no sender.
var embeddedAuthor = appendAuthor(nil, &kv.Author{Interface: kv.InterfaceEmbedded})

// AppendAuthor adds details about the sender to an encoded command, if the change history needs
// them. Call it after [AppendCaller]. Fields that are too long are truncated.
func (m *Machine) AppendAuthor(cmd []byte, a *kv.Author) []byte {
	if a == nil {
		return cmd
	}
	mayEnableHistory := kind(cmd[0]) == kindHistory
	if !m.History().Enabled && !mayEnableHistory {
		return cmd
	}
	switch kind(cmd[0]) {
	case kindUploadPiece, kindGrant, kindKeepAlive, kindLoginToken, kindExternalLogin:
		return cmd
	}
	cmd[1] |= flagAuthor
	return appendAuthorTrailer(cmd, a)
}

// AppendMembersAuthor is like [AppendMembersCaller], but also appends the details about the sender
// that the change history shows.
func (m *Machine) AppendMembersAuthor(context []byte, c *kv.Caller, a *kv.Author) []byte {
	flagAt := len(context)
	context = AppendMembersCaller(context, c)
	if a == nil || !m.config.Load().history.Enabled {
		return context
	}
	if c == nil {
		context = append(context, 0)
	}
	context[flagAt] |= flagAuthor
	return appendAuthorTrailer(context, a)
}

func appendAuthorTrailer(dst []byte, a *kv.Author) []byte {
	start := len(dst)
	dst = appendAuthor(dst, a)
	return binary.LittleEndian.AppendUint16(dst, uint16(len(dst)-start))
}

func appendAuthor(dst []byte, a *kv.Author) []byte {
	at, bits := len(dst), byte(0)
	dst = append(dst, 0)
	if a.Interface != "" {
		bits = bits | authorInterface
		dst = appendBytes(dst, shorten(a.Interface, kv.MaxAuthorInterface))
	}
	switch addr := a.Address.Unmap(); {
	case addr.Is4():
		ip := addr.As4()
		bits = bits | authorAddress
		dst = append(append(dst, byte(len(ip))), ip[:]...)
	case addr.Is6():
		ip := addr.As16()
		bits = bits | authorAddress
		dst = append(append(dst, byte(len(ip))), ip[:]...)
	}
	if a.Name != "" {
		bits = bits | authorName
		dst = appendBytes(dst, shorten(a.Name, kv.MaxAuthorName))
	}
	if a.Message != "" {
		bits = bits | authorMessage
		dst = appendBytes(dst, shorten(a.Message, kv.MaxAuthorMessage))
	}
	if a.Reverts > 0 {
		bits = bits | authorReverts
		dst = binary.AppendUvarint(dst, uint64(a.Reverts))
	}
	if a.Restores > 0 {
		bits = bits | authorRestores
		dst = binary.AppendUvarint(dst, uint64(a.Restores))
	}
	if a.Continues > 0 {
		bits = bits | authorContinues
		dst = binary.AppendUvarint(dst, uint64(a.Continues))
	}
	dst[at] = bits
	return dst
}

// shorten returns at most the first limit bytes of s. It does not split a character.
func shorten(s string, limit int) string {
	if len(s) <= limit {
		return s
	}
	end := limit
	for end > limit-utf8.UTFMax && !utf8.RuneStart(s[end]) {
		end--
	}
	return s[:end]
}

// author removes the encoded [kv.Author], which says who sent the command, from the end of d.data
// and returns it. The last 2 bytes of d.data hold its length.
func (d *decoder) author() []byte {
	if d.err != nil {
		return nil
	}
	end := len(d.data) - 2
	if end < 0 || int(binary.LittleEndian.Uint16(d.data[end:])) > end {
		d.fail(errTruncated)
		return nil
	}
	begin := end - int(binary.LittleEndian.Uint16(d.data[end:]))
	trailer := d.data[begin:end:end]
	d.data = d.data[:begin:begin]
	return trailer
}

// DecodeAuthor decodes [Event.Author]. Fields that cannot be decoded are empty.
func DecodeAuthor(data []byte) (a kv.Author) {
	d := decoder{data: data}
	a.User = string(d.bytes())
	bits := d.byte()
	if bits&authorInterface != 0 {
		a.Interface = string(d.bytes())
	}
	if bits&authorAddress != 0 {
		a.Address, _ = netip.AddrFromSlice(d.bytes())
	}
	if bits&authorName != 0 {
		a.Name = string(d.bytes())
	}
	if bits&authorMessage != 0 {
		a.Message = string(d.bytes())
	}
	if bits&authorReverts != 0 {
		a.Reverts = kv.Revision(d.atMost(math.MaxInt64, errNegative))
	}
	if bits&authorRestores != 0 {
		a.Restores = kv.Revision(d.atMost(math.MaxInt64, errNegative))
	}
	if bits&authorContinues != 0 {
		a.Continues = kv.Revision(d.atMost(math.MaxInt64, errNegative))
	}
	if a.User == "" && a.Interface == kv.InterfaceCluster { // see OnBehalfOf
		a.User = a.Name
		a.Name = ""
	}
	return a
}

// OnBehalfOf returns the author of a command that a member proposes with its own rights for the
// authenticated caller user. The history shows this name as verified, because no client can choose
// [kv.InterfaceCluster]. Releases up to 0.5.0 show it as unverified.
func OnBehalfOf(user string, stated kv.Author) kv.Author {
	return kv.Author{Interface: kv.InterfaceCluster, Name: user, Address: stated.Address, Message: stated.Message}
}
