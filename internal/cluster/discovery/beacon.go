package discovery

import (
	"bytes"
	"crypto/cipher"
	"crypto/rand"
	"encoding/binary"
	"errors"
)

// A beacon packet starts with an unencrypted header:
//   - the magic number
//   - the format byte
//   - the kind of the beacon
//   - a number that identifies the sender: 8 bytes, little-endian, random for each start
//   - the cluster name, after a byte with its length
//
// The header is followed by a nonce and the encrypted body: the sender's announcement, or
// nothing if the sender only listens. The header is the associated data of the
// encryption. A sender without a key sends only a header with an empty cluster name.
const (
	beaconMagic  = "CNCD"
	beaconFormat = 1
	// beaconNameOffset is where the cluster name field starts in a beacon packet. The first byte of
	// this field is the length of the name.
	beaconNameOffset = len(beaconMagic) + 2 + 8
	// maxBeaconSize is the maximum size of a beacon in bytes. With 48 bytes of IPv6 and UDP
	// headers, a beacon fits into one packet on every network.
	maxBeaconSize = beaconNameOffset + 1 + MaxName + 24 + maxAnnouncementSize + 16
)

type beaconKind byte

const (
	// beaconAnnounce publishes the sender's announcement and requests no response.
	beaconAnnounce beaconKind = iota
	// beaconQuery publishes the sender's announcement and requests those of all receivers.
	beaconQuery
	// beaconAnonymousQuery requests the announcements of all receivers. The sender is not a member
	// and publishes no announcement.
	beaconAnonymousQuery
)

// beacon is a multicast packet that announces a process or searches for other processes.
// The header is decoded, the body is still encrypted.
type beacon struct {
	kind     beaconKind
	instance uint64
	cluster  string
	// header and sealed are the unencrypted and the encrypted part of a received packet.
	header, sealed []byte
}

var (
	errNotBeacon   = errors.New("not a beacon")
	errOtherSecret = errors.New("received a discovery message that is encrypted with another cluster secret")
)

func (p beacon) appendHeader(b []byte) []byte {
	b = append(b, beaconMagic...)
	b = append(b, beaconFormat, byte(p.kind))
	b = binary.LittleEndian.AppendUint64(b, p.instance)
	b = append(b, byte(len(p.cluster)))
	return append(b, p.cluster...)
}

// encode returns the bytes of the packet: the header and the encrypted body. The body may be empty.
// If key is nil, the packet contains only the header.
func (p beacon) encode(key cipher.AEAD, body []byte) []byte {
	b := p.appendHeader(make([]byte, 0, maxBeaconSize))
	if key == nil {
		return b
	}
	head := len(b)
	b = b[:head+key.NonceSize()]
	_, _ = rand.Read(b[head:]) // never returns an error
	return key.Seal(b, b[head:], body, b[:head])
}

// decodeBeacon decodes the header of a packet. The result shares memory with b.
func decodeBeacon(b []byte) (beacon, error) {
	validSize := len(b) > beaconNameOffset && len(b) <= maxBeaconSize
	if !validSize || !bytes.HasPrefix(b, []byte(beaconMagic)) || b[len(beaconMagic)] != beaconFormat {
		return beacon{}, errNotBeacon
	}
	p := beacon{kind: beaconKind(b[len(beaconMagic)+1]), instance: binary.LittleEndian.Uint64(b[len(beaconMagic)+2:])}
	end := beaconNameOffset + 1 + int(b[beaconNameOffset])
	if end > len(b) || p.kind > beaconAnonymousQuery {
		return beacon{}, errNotBeacon
	}
	p.cluster = string(b[beaconNameOffset+1 : end])
	p.header = b[:end]
	p.sealed = b[end:]
	if !isPrintable(p.cluster) {
		return beacon{}, errNotBeacon
	}
	return p, nil
}

func (p beacon) open(key cipher.AEAD) ([]byte, error) {
	if key == nil || len(p.sealed) < key.NonceSize()+key.Overhead() {
		return nil, errOtherSecret
	}
	nonce := p.sealed[:key.NonceSize()]
	body, err := key.Open(nil, nonce, p.sealed[len(nonce):], p.header)
	if err != nil {
		return nil, errOtherSecret
	}
	return body, nil
}
