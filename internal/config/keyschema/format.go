package keyschema

import (
	"net/mail"
	"net/netip"
	"net/url"
	"regexp"
	"strings"
	"time"
)

var (
	hostLabels   = regexp.MustCompile(`^([A-Za-z0-9]([A-Za-z0-9-]{0,61}[A-Za-z0-9])?\.)+$`)
	uriText      = regexp.MustCompile(`^([\w.~:/?#\[\]@!$&'()*+,;=-]|%[[:xdigit:]]{2})*$`)
	clockText    = regexp.MustCompile(`^([01]\d|2[0-3]):[0-5]\d:[0-5]\d(\.\d+)?([Zz]|[+-]([01]\d|2[0-3]):[0-5]\d)$`)
	durationText = regexp.MustCompile(`^P(\d+W|(\d+Y)?(\d+M)?(\d+D)?(T(\d+H)?(\d+M)?(\d+(\.\d+)?S)?)?)$`)
)

// formats maps each supported value of the JSON Schema keyword "format" to a function that checks
// it. Formats are checked only in strict mode; see [CompileMode].
var formats = map[string]func(string) bool{
	"date": isDate, "time": clockText.MatchString, "hostname": isHostname,
	"uuid":          regexp.MustCompile(`^[[:xdigit:]]{8}(-[[:xdigit:]]{4}){3}-[[:xdigit:]]{12}$`).MatchString,
	"duration":      func(text string) bool { return durationText.MatchString(text) && strings.TrimRight(text, "PT") == text },
	"ipv4":          func(text string) bool { return parseIP(text).Is4() },
	"ipv6":          func(text string) bool { return parseIP(text).Is6() && !strings.Contains(text, "%") },
	"uri":           func(text string) bool { return isURI(text, true) },
	"uri-reference": func(text string) bool { return isURI(text, false) },
	"date-time": func(text string) bool {
		date, clock, _ := strings.Cut(strings.ToUpper(text), "T")
		return isDate(date) && clockText.MatchString(clock)
	},
	"email": func(text string) bool {
		parsed, err := mail.ParseAddress(text)
		return err == nil && parsed.Address == text && isHostname(text[strings.LastIndexByte(text, '@')+1:])
	},
}

// format returns the function that checks the keyword "format". It returns nil for other keywords,
// and for formats that the schema does not enforce.
func (c *compiler) format(keyword *value) func(string) bool {
	if name, _ := keyword.data.(string); c.schema.strict && keyword.name == "format" {
		return formats[name]
	}
	return nil
}

// ignoredName describes a keyword without effect. A strict schema ignores only some formats.
func (c *compiler) ignoredName(keyword *value) string {
	if name, _ := keyword.data.(string); c.schema.strict && keyword.name == "format" {
		return shorten("format=" + name)
	}
	return shorten(keyword.name)
}

func isDate(text string) bool {
	_, err := time.Parse(time.DateOnly, text)
	return err == nil
}

func isHostname(text string) bool {
	return len(text) <= 253 && hostLabels.MatchString(strings.TrimSuffix(text, ".")+".")
}

func parseIP(text string) netip.Addr {
	ip, _ := netip.ParseAddr(text) // the zero value has neither version
	return ip
}

func isURI(text string, absolute bool) bool {
	parsed, err := url.Parse(text)
	return err == nil && uriText.MatchString(text) && (parsed.IsAbs() || !absolute)
}
