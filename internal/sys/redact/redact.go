// Package redact removes from an error message what could be a secret, so that a member can send
// the message to others.
package redact

import (
	"errors"
	"io/fs"
	"net/netip"
	"regexp"
	"slices"
	"strings"
)

const ellipsis = "…"

// minSecretLength is the length below which a value is too likely to be a word of the message.
const minSecretLength = 8

var (
	quoted    = regexp.MustCompile(`"(\\.|[^"\\])*"?`)
	quotedKey = regexp.MustCompile(`\b(key|invalid prefix) ` + quoted.String())
	// prose matches the words of messages. A generated secret is longer, or has digits.
	prose = regexp.MustCompile(`^(` + strings.Join([]string{
		`[A-Za-z][a-z]{0,14}('s|'t)?`,
		`(--)?[a-z]{1,15}([-/]([a-z]{1,15}|s3)){0,4}`,
		`(CONCORD|ETCD|AWS)_[A-Z_3]{1,40}`,
		`(NAME=)?HOST:PORT|CA|DNS|FILE|HTTPS?|IP|JSON|JWT|PEM|S3|TLS|URL|UTF-8|YAML|x509`,
		`ASN\.1|DER|DSA|ECDSA|Ed25519|PKCS#?[18]|SAN|SHA-?(1|256)|asn1`,
	}, "|") + `)$`)
	pemLabel = regexp.MustCompile(`^\[?(CERTIFICATE|CRL|EC|ENCRYPTED|KEY|OPENSSH|PARAMETERS|PKCS7|PRIVATE|PUBLIC|REQUEST|RSA|TRUSTED)]?$`)
	quantity = regexp.MustCompile(`^-?\d{1,5}(\.\d{1,2})?(%|ms|[smhd]|[KMGT]?i?B)?$`)
)

// Keys removes the keys that the error about a damaged snapshot quotes.
func Keys(message string) string { return quotedKey.ReplaceAllString(message, "$1 "+ellipsis) }

// Message returns the plain words, small quantities and IP addresses with ports in the message of
// err. An ellipsis replaces all other text, and also words that are in double quotes, are a path,
// or are a part of the value of a setting.
func Message(err error, settings ...string) string {
	message := err.Error()
	if failure, ok := errors.AsType[*fs.PathError](err); ok { // a secret can stand in place of its file
		message = strings.ReplaceAll(message, failure.Op+" "+failure.Path, failure.Op+" "+ellipsis)
	}
	message = quoted.ReplaceAllStringFunc(message, func(text string) string {
		if isHarmless(strings.Trim(text, `"`)) {
			return text
		}
		return ellipsis
	})
	for _, value := range possibleSecrets(settings) {
		message = strings.ReplaceAll(message, value, ellipsis)
	}
	words := strings.Fields(message)
	for i, word := range words {
		core := strings.TrimRight(strings.TrimLeft(word, `("':`), `"'):;,.`)
		if core != "" && !prose.MatchString(core) && !isHarmless(core) {
			words[i] = strings.Replace(word, core, ellipsis, 1)
		}
	}
	return strings.Join(slices.Compact(words), " ")
}

// possibleSecrets returns the values and their parts. The longest is first, because it can contain
// another.
func possibleSecrets(settings []string) (all []string) {
	for _, value := range settings {
		parts := strings.FieldsFunc(value, func(r rune) bool { return strings.ContainsRune(",=", r) })
		for _, part := range append(parts, value) {
			part = strings.TrimSpace(part)
			if len(part) >= minSecretLength && !isHarmless(part) {
				all = append(all, part)
			}
		}
	}
	slices.SortFunc(all, func(a, b string) int { return len(b) - len(a) })
	return all
}

// isHarmless reports whether an input is certainly no secret.
func isHarmless(text string) bool {
	if addr, err := netip.ParseAddrPort(text); err == nil {
		return addr.Addr().Zone() == ""
	}
	return quantity.MatchString(text) || pemLabel.MatchString(text)
}
