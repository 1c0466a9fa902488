package service

import (
	"crypto/x509"
	"encoding/pem"
	"maps"
	"net/textproto"
	"slices"
	"strings"
	"unicode"
	"unicode/utf8"
)

// completeHTTP validates the HTTP and TLS options of the health check, and converts them to their
// canonical form. The caller must have validated c.URL.
func (c *Check) completeHTTP() (err error) {
	scheme, _, _ := strings.Cut(strings.ToLower(c.URL), ":")
	switch {
	case c.Method+c.Headers != "" && scheme != "http" && scheme != "https":
		return invalidf("a method and headers need a check with the scheme http or https, not %s", scheme)
	case c.CACert+c.ServerName != "" && scheme != "https" && scheme != "grpcs":
		return invalidf("a CA certificate and a server name need a check with the scheme https or grpcs, not %s", scheme)
	case c.CACert != "" && c.SkipVerify:
		return invalidf("the check has a CA certificate, but also accepts any certificate: remove one of the two options")
	case len(c.Headers)+len(c.CACert) > 4*MaxValue:
		return checkTooLarge(len(c.Headers) + len(c.CACert))
	}
	switch c.Method = strings.ToUpper(c.Method); c.Method {
	case "", "HEAD":
	case "GET":
		c.Method = ""
	default:
		return invalidf("invalid method %s of the check: must be GET or HEAD", quote(c.Method))
	}
	if c.ServerName != "" {
		if c.ServerName, err = parseHost(c.ServerName); err != nil {
			return invalidf("invalid server name of the check: %w", err)
		}
	}
	headers, err := parseHeaders(c.Headers)
	if err != nil {
		return err
	}
	c.Headers = formatHeaders(headers)
	if c.CACert, err = certificates(c.CACert); err != nil {
		return err
	}
	if size := len(c.value()); size > MaxValue {
		return checkTooLarge(size)
	}
	return nil
}

func checkTooLarge(size int) error {
	return invalidf("the check has %d bytes, and the limit is %d: use fewer headers, and only the CA certificate of the instance",
		size, MaxValue)
}

// connectionHeaders describe the connection or the body of a request. The HTTP client sets them.
var connectionHeaders = []string{"Connection", "Content-Length", "Keep-Alive", "Te", "Trailer", "Transfer-Encoding", "Upgrade"}

// parseHeaders parses [Check.Headers]. Its errors never contain a value, because values can be
// secret.
func parseHeaders(text string) (map[string]string, error) {
	headers := map[string]string{}
	for line := range strings.Lines(text) {
		line = strings.TrimSpace(line)
		if line == "" {
			continue
		}
		name, value, found := strings.Cut(line, ":")
		if !found {
			name = ""
		}
		if err := addHeader(headers, name, value); err != nil {
			return nil, err
		}
	}
	return headers, nil
}

func addHeader(headers map[string]string, name, value string) error {
	if !consistsOf(name, "!#$%&'*+-.^_`|~") { // a token of RFC 9110
		return invalidf("invalid header of the check: write NAME: VALUE, with a name of letters, digits and hyphens")
	}
	name, value = textproto.CanonicalMIMEHeaderKey(name), strings.Trim(value, " \t")
	_, repeated := headers[name]
	switch {
	case repeated:
		return invalidf("the check has the header %s twice: write the values in one header, separated by commas", quote(name))
	case slices.Contains(connectionHeaders, name):
		return invalidf("a check cannot set the header %s", name)
	case !utf8.ValidString(value), strings.ContainsFunc(value, func(r rune) bool { return r != '\t' && unicode.IsControl(r) }):
		return invalidf("the value of the header %s contains a line break, a control character or invalid UTF-8", quote(name))
	case name == "Host" && !consistsOf(value, "-_.:[]"):
		return invalidf("the value of the header Host must be a host name with an optional port")
	}
	headers[name] = value
	return nil
}

func formatHeaders(headers map[string]string) string {
	var lines []string
	for _, name := range slices.Sorted(maps.Keys(headers)) {
		lines = append(lines, name+": "+headers[name])
	}
	return strings.Join(lines, "\n")
}

// certificates returns only the certificates of a PEM text, so that a private key in the same file
// is never stored.
func certificates(text string) (string, error) {
	var out []byte
	for block, rest := pem.Decode([]byte(strings.TrimPrefix(text, "\ufeff"))); block != nil; block, rest = pem.Decode(rest) {
		if block.Type != "CERTIFICATE" {
			continue
		}
		if _, err := x509.ParseCertificate(block.Bytes); err != nil {
			return "", invalidf("invalid CA certificate of the check: %v", err)
		}
		out = append(out, pem.EncodeToMemory(&pem.Block{Type: block.Type, Bytes: block.Bytes})...)
	}
	if text != "" && out == nil {
		return "", invalidf("invalid CA certificate of the check: must be in the PEM format, with a line -----BEGIN CERTIFICATE-----")
	}
	return string(out), nil
}
