package client

import (
	"math/rand/v2"
	"slices"
	"strings"

	"github.com/concord-kv/concord/kv"
)

// EndpointOrder is the order in which a client tries its endpoints. The client chooses the order
// once, and stays at an endpoint for as long as it works.
type EndpointOrder string

// The orders of endpoints. Except with FixedOrder, the addresses of one host name and those that
// [Config.LearnMembers] finds are in random order.
const (
	// ListedOrder is the order of [Config.Endpoints].
	ListedOrder EndpointOrder = "listed"
	// RandomOrder spreads clients with the same endpoints over the members.
	RandomOrder EndpointOrder = "random"
	// PreferFirstOrder starts at the first endpoint, such as a member on the same machine. The
	// others follow in random order.
	PreferFirstOrder EndpointOrder = "prefer-first"
	// FixedOrder is like ListedOrder, but also keeps the order in which the resolver returns the
	// addresses of a host name. Use it for calls whose effect depends on the member.
	FixedOrder EndpointOrder = "fixed"
)

// Check returns an error unless o is empty or a known order.
func (o EndpointOrder) Check() error {
	switch o {
	case "", ListedOrder, RandomOrder, PreferFirstOrder, FixedOrder:
		return nil
	}
	return kv.Errorf(kv.InvalidArgument, "invalid order of endpoints %q: must be listed, random, prefer-first or fixed", string(o))
}

// position returns the index for a further configured endpoint in a list of the given length.
func (o EndpointOrder) position(length int) int {
	switch {
	case o == RandomOrder:
		return rand.N(length + 1)
	case o == PreferFirstOrder && length > 0:
		return 1 + rand.N(length)
	}
	return length
}

// addLearned adds an endpoint behind the configured ones. The caller holds listMu.
func (c *Client) addLearned(e *endpoint) {
	all := c.endpoints()
	position := len(all)
	firstLearned := slices.IndexFunc(all, (*endpoint).isLearned)
	if firstLearned >= 0 && c.cfg.EndpointOrder != FixedOrder {
		position = firstLearned + rand.N(len(all)-firstLearned+1)
	}
	c.insert(position, e)
}

// shuffleAddresses returns the addresses of a host name in random order. The family of the first
// one stays in front, because the resolver knows whether this machine has a route for IPv6.
func shuffleAddresses(ips []string) []string {
	isIPv6 := func(ip string) bool { return strings.Contains(ip, ":") }
	var preferred, others []string
	for _, i := range rand.Perm(len(ips)) {
		if isIPv6(ips[i]) == isIPv6(ips[0]) {
			preferred = append(preferred, ips[i])
		} else {
			others = append(others, ips[i])
		}
	}
	return append(preferred, others...)
}
