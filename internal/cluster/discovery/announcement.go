package discovery

import (
	"encoding/binary"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strconv"
	"strings"
	"unicode"
	"unicode/utf8"
)

// Limits of an [Announcement]. Receivers reject an announcement that exceeds them.
const (
	// MaxName is the maximum size in bytes of a cluster name, a process name and a version.
	MaxName = 128
	// MaxAddrs is the maximum number of peer addresses, and of client addresses, in an
	// announcement. Additional addresses are removed without an error.
	MaxAddrs = 8
	// maxAddrSize is the maximum size in bytes of an address: a host name of 253 bytes (RFC 1035),
	// a colon and a port.
	maxAddrSize = 253 + 1 + 5
	// maxAnnouncementSize is the maximum size in bytes of an encoded announcement. An encrypted
	// announcement then fits into one packet on every network: IPv6 guarantees packets of 1,280
	// bytes (RFC 8200), including 48 bytes of headers. If the addresses do not fit, client
	// addresses are removed first.
	maxAnnouncementSize = 1024
)

// Announcement is the information that a process publishes about itself. It is no proof of
// identity: anyone with the cluster secret can forge it.
//
// Do not rename the fields, because members also exchange announcements as JSON.
type Announcement struct {
	// Cluster is the cluster name. Discovery sets it from [Config].
	Cluster   string
	ClusterID uint64
	// ID is the random, persistent ID of the process, never 0.
	ID uint64
	// Name is the name that the operator has chosen for the process. It need not be unique.
	Name string
	// PeerAddrs and ClientAddrs are the addresses of the process, as HOST:PORT, best first.
	PeerAddrs, ClientAddrs []string
	// GossipAddr is the gossip address, as IP:PORT; empty if gossip is off. Discovery sets it.
	GossipAddr string
	// Incarnation counts the starts of the process. A higher value means a newer announcement.
	Incarnation uint64
	// Stamp counts how often this announcement has changed since the process started. This package
	// fills in the field.
	Stamp uint64
	// Version is the Concord version.
	Version string
}

// SameContent reports whether a and b are equal except for Stamp.
func (a Announcement) SameContent(b Announcement) bool {
	sameCluster := a.Cluster == b.Cluster && a.ClusterID == b.ClusterID
	sameIdentity := a.ID == b.ID && a.Name == b.Name
	sameStart := a.Incarnation == b.Incarnation && a.Version == b.Version
	sameAddrs := slices.Equal(a.PeerAddrs, b.PeerAddrs) && slices.Equal(a.ClientAddrs, b.ClientAddrs) && a.GossipAddr == b.GossipAddr
	sameProcess := sameIdentity && sameStart
	return sameCluster && sameProcess && sameAddrs
}

// newer reports whether a is newer than b. Both must be from the same process.
func (a Announcement) newer(b Announcement) bool {
	if a.Incarnation != b.Incarnation {
		return a.Incarnation > b.Incarnation
	}
	return a.Stamp > b.Stamp
}

func (a Announcement) validate() error {
	switch {
	case a.ID == 0:
		return errors.New("announcement without a process ID")
	case a.Cluster == "":
		return errors.New("announcement without a cluster name")
	case !isPrintable(a.Cluster), !isPrintable(a.Name), !isPrintable(a.Version):
		return fmt.Errorf("announcement of process %x: names and version must be printable text of at most %d bytes", a.ID, MaxName)
	case len(a.PeerAddrs) > MaxAddrs, len(a.ClientAddrs) > MaxAddrs:
		return fmt.Errorf("announcement of process %x has more than %d addresses", a.ID, MaxAddrs)
	}
	for _, addr := range slices.Concat(a.PeerAddrs, a.ClientAddrs) {
		if !isHostPort(addr) {
			return fmt.Errorf("announcement of process %x: invalid address %q: must be HOST:PORT", a.ID, addr)
		}
	}
	if _, err := netip.ParseAddrPort(a.GossipAddr); a.GossipAddr != "" && err != nil {
		return fmt.Errorf("announcement of process %x: invalid gossip address %q: must be IP:PORT", a.ID, a.GossipAddr)
	}
	return nil
}

func isPrintable(s string) bool {
	return len(s) <= MaxName && utf8.ValidString(s) && !strings.ContainsFunc(s, func(r rune) bool { return !unicode.IsPrint(r) })
}

func isHostPort(s string) bool {
	host, port, err := net.SplitHostPort(s)
	if err != nil || len(s) > maxAddrSize || !isHost(host) {
		return false
	}
	n, err := strconv.ParseUint(port, 10, 16)
	return err == nil && n != 0
}

// isHost reports whether s is not empty, and consists of printable ASCII characters without spaces.
func isHost(s string) bool {
	return s != "" && !strings.ContainsFunc(s, func(r rune) bool { return r <= ' ' || r > '~' })
}

// truncate removes addresses until the announcement is within MaxAddrs and maxAnnouncementSize.
func (a Announcement) truncate() Announcement {
	a.PeerAddrs = a.PeerAddrs[:min(len(a.PeerAddrs), MaxAddrs)]
	a.ClientAddrs = a.ClientAddrs[:min(len(a.ClientAddrs), MaxAddrs)]
	for len(a.append(nil)) > maxAnnouncementSize && len(a.ClientAddrs)+len(a.PeerAddrs) > 0 {
		if n := len(a.ClientAddrs); n > 0 {
			a.ClientAddrs = a.ClientAddrs[:n-1]
		} else {
			a.PeerAddrs = a.PeerAddrs[:len(a.PeerAddrs)-1]
		}
	}
	return a
}

const announcementFormat = 1

// append appends the encoding of a to b:
//   - the format byte
//   - ClusterID, ID, Incarnation and Stamp: 8 bytes each, little-endian
//   - Cluster, Name, Version and GossipAddr: each as a uvarint length and the bytes
//   - PeerAddrs and ClientAddrs: each as a uvarint count, followed by the addresses in
//     the encoding of a name
//
// Later versions may append fields. This version ignores them.
func (a Announcement) append(b []byte) []byte {
	b = append(b, announcementFormat)
	for _, n := range []uint64{a.ClusterID, a.ID, a.Incarnation, a.Stamp} {
		b = binary.LittleEndian.AppendUint64(b, n)
	}
	for _, s := range []string{a.Cluster, a.Name, a.Version, a.GossipAddr} {
		b = appendText(b, s)
	}
	for _, list := range [][]string{a.PeerAddrs, a.ClientAddrs} {
		b = binary.AppendUvarint(b, uint64(len(list)))
		for _, s := range list {
			b = appendText(b, s)
		}
	}
	return b
}

func appendText(b []byte, s string) []byte {
	return append(binary.AppendUvarint(b, uint64(len(s))), s...)
}

func decodeAnnouncement(b []byte) (Announcement, error) {
	var a Announcement
	if len(b) > maxAnnouncementSize {
		return a, fmt.Errorf("the discovery announcement is too large: %d bytes, maximum %d", len(b), maxAnnouncementSize)
	}
	if len(b) == 0 || b[0] != announcementFormat {
		return a, errors.New("announcement in an unknown format; the sender may run another Concord version")
	}
	r := decoder{rest: b[1:]}
	for _, n := range []*uint64{&a.ClusterID, &a.ID, &a.Incarnation, &a.Stamp} {
		*n = r.number()
	}
	for _, s := range []*string{&a.Cluster, &a.Name, &a.Version, &a.GossipAddr} {
		*s = r.text()
	}
	for _, list := range []*[]string{&a.PeerAddrs, &a.ClientAddrs} {
		for n := r.length(MaxAddrs); n > 0; n-- {
			*list = append(*list, r.text())
		}
	}
	if r.failed {
		return Announcement{}, errors.New("the discovery announcement is incomplete")
	}
	if err := a.validate(); err != nil {
		return Announcement{}, err
	}
	return a, nil
}

// decoder reads values from the front of a byte slice. After an error it returns only zero values.
type decoder struct {
	rest   []byte
	failed bool
}

func (r *decoder) take(n int) []byte {
	if r.failed || n > len(r.rest) {
		r.failed = true
		r.rest = nil
		return nil
	}
	b := r.rest[:n]
	r.rest = r.rest[n:]
	return b
}

func (r *decoder) number() uint64 {
	if b := r.take(8); b != nil {
		return binary.LittleEndian.Uint64(b)
	}
	return 0
}

// length reads a uvarint and fails if the value is larger than limit.
func (r *decoder) length(limit int) int {
	n, size := binary.Uvarint(r.rest)
	if size <= 0 || n > uint64(limit) {
		r.failed = true
		r.rest = nil
		return 0
	}
	r.take(size)
	return int(n)
}

func (r *decoder) text() string { return string(r.take(r.length(maxAnnouncementSize))) }
