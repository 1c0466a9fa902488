// Package startnote lets 'concord doctor' explain why a member on the same machine does not run. A
// member without its settings or its secret cannot tell the others, and may not know its data
// directory. Errors cost only this explanation, and are ignored.
package startnote

import (
	"context"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/concord-kv/concord/internal/backup"
)

// Note describes a failed start.
type Note struct {
	Member string    `json:"member"` // empty if the settings do not name it
	Cause  string    `json:"cause"`  // contains no secret
	Time   time.Time `json:"time"`
	// ClientAddr is its client port, as in ":2379", or empty if the settings do not name one.
	ClientAddr string `json:"client_addr,omitempty"`
}

const noteName = "failed-start.json"

// MaxAge is the time after which a failed start or a log no longer explains an absence.
const MaxAge = 24 * time.Hour

// Write replaces the note of this user, unless another process runs the member in dataDir.
func Write(member, dataDir, clientAddr, cause string) {
	within(fileTimeout, func() error {
		if backup.InUse(dataDir) {
			return nil
		}
		return write(ownPath(noteName), Note{Member: member, Cause: cause, Time: time.Now(), ClientAddr: portOnly(clientAddr)})
	})
}

// Succeed deletes the note of this user, unless it is about another member. It also saves where
// this process logs, for [Examine]. It blocks if the home directory hangs.
func Succeed(member string) {
	if read[Note](ownPath(noteName)).MayConcern(member) {
		_ = os.Remove(ownPath(noteName))
	}
	saveLogLocation(member)
}

// Latest returns the newer of the notes of this user and of the service, or the zero value.
func Latest() Note {
	return within(fileTimeout, func() (latest Note) {
		for _, path := range []string{ownPath(noteName), filepath.Join(serviceDir, noteName)} {
			n := read[Note](path)
			if isPast := time.Since(n.Time) >= 0; isPast && n.Time.After(latest.Time) { // a clock can go back
				latest = n
			}
		}
		return latest
	})
}

// MayConcern reports whether n exists, and names no other member.
func (n Note) MayConcern(member string) bool {
	isAboutOther := n.Member != "" && n.Member != member
	return n.Cause != "" && !isAboutOther
}

// portOnly omits the rest of an unchecked setting, which can be a secret.
func portOnly(addr string) string {
	port := addr[strings.LastIndexByte(addr, ':')+1:]
	if _, err := strconv.ParseUint(port, 10, 16); err != nil {
		return ""
	}
	return ":" + port
}

// MayServe reports whether the member of n would have listened at one of the endpoints. Otherwise
// its failed start says nothing about that cluster.
func (n Note) MayServe(ctx context.Context, endpoints []string) bool {
	ctx, cancel := context.WithTimeout(ctx, fileTimeout)
	defer cancel()
	own, _ := net.InterfaceAddrs() // after an error, only the loopback addresses count
	isLocal := func(ip net.IP) bool {
		return ip.IsLoopback() || slices.ContainsFunc(own, func(a net.Addr) bool { return strings.HasPrefix(a.String(), ip.String()+"/") })
	}
	return slices.ContainsFunc(endpoints, func(endpoint string) bool {
		host, port, err := net.SplitHostPort(strings.TrimPrefix(strings.TrimPrefix(endpoint, "http://"), "https://"))
		if err != nil || n.ClientAddr != "" && n.ClientAddr != ":"+port {
			return false
		}
		ips, _ := net.DefaultResolver.LookupIP(ctx, "ip", host) // empty after an error
		return slices.ContainsFunc(ips, isLocal)
	})
}
