package dnsapi

import (
	"encoding/hex"
	"net/netip"
	"slices"
	"strings"

	"github.com/miekg/dns"
)

// lowerASCII returns text with its ASCII letters in lower case. DNS compares all other bytes
// exactly (RFC 4343).
func lowerASCII(text string) string {
	isUpper := func(c rune) bool { return 'A' <= c && c <= 'Z' }
	if !strings.ContainsFunc(text, isUpper) {
		return text
	}
	lower := []byte(text)
	for i, c := range lower {
		if isUpper(rune(c)) {
			lower[i] += 'a' - 'A'
		}
	}
	return string(lower)
}

// splitName splits a DNS name, as package dns formats it, into labels. It converts the labels to
// lower case and decodes their backslash escapes.
func splitName(name string) []string {
	if !strings.Contains(name, `\`) {
		return strings.Split(lowerASCII(strings.TrimSuffix(name, ".")), ".")
	}
	wire := make([]byte, maxName+2)
	if _, err := dns.PackDomainName(name, wire, 0, nil, false); err != nil {
		return nil
	}
	var labels []string
	for ; wire[0] != 0; wire = wire[1+wire[0]:] {
		labels = append(labels, lowerASCII(string(wire[1:1+wire[0]])))
	}
	return labels
}

// cutDomain returns the labels before domain, and reports whether the name is in domain.
func cutDomain(labels []string, domain string) (rest []string, ok bool) {
	start := len(labels) - strings.Count(domain, ".") - 1
	if start < 0 {
		return nil, false
	}
	i := start
	for label := range strings.SplitSeq(domain, ".") {
		if labels[i] != label {
			return nil, false
		}
		i++
	}
	return labels[:start], true
}

// cutLast returns the last label and the labels before it. The argument must not be empty.
func cutLast(labels []string) (rest []string, last string) {
	return labels[:len(labels)-1], labels[len(labels)-1]
}

// parseRFC2782 parses the labels _NAME._TAG. The protocol _tcp selects all endpoints.
func parseRFC2782(labels []string) (name, tag string, ok bool) {
	if len(labels) < 2 || !strings.HasPrefix(labels[0], "_") || !strings.HasPrefix(labels[1], "_") {
		return "", "", false
	}
	tag = strings.Join(labels[1:], ".")[1:]
	if tag == "tcp" {
		return labels[0][1:], "", true
	}
	return labels[0][1:], tag, tag != ""
}

// addrName returns the name of an IP address in the form HEX.addr.DOMAIN.
func addrName(addr netip.Addr, domain string) string {
	return hex.EncodeToString(addr.AsSlice()) + ".addr." + domain + "."
}

// parseHexAddr parses an IP address of 8 or 32 hexadecimal digits.
func parseHexAddr(digits string) (netip.Addr, bool) {
	bytes, err := hex.DecodeString(digits)
	addr, ok := netip.AddrFromSlice(bytes)
	return addr, ok && err == nil
}

// parseReverse returns the IP address that a reverse DNS name encodes. Such a name ends with
// in-addr.arpa or ip6.arpa.
func parseReverse(labels []string) (netip.Addr, bool) {
	if parts, ok := cutDomain(labels, "in-addr.arpa"); ok && len(parts) == 4 {
		addr, err := netip.ParseAddr(parts[3] + "." + parts[2] + "." + parts[1] + "." + parts[0])
		return addr, err == nil && addr.Is4()
	}
	digits, ok := cutDomain(labels, "ip6.arpa")
	if !ok || len(digits) != 32 {
		return netip.Addr{}, false
	}
	digits = slices.Clone(digits)
	slices.Reverse(digits)
	return parseHexAddr(strings.Join(digits, ""))
}

// joinName returns the absolute name NAME.KIND.DOMAIN, and reports whether this name is valid.
func joinName(name, kind, domain string) (string, bool) {
	name = lowerASCII(name) + "." + kind + "." + domain
	return name + ".", isHostName(name)
}
