package daemon

import (
	"cmp"
	"slices"
	"strconv"
	"strings"
)

// equal returns the settings that must be the same on all members; see [kv.MemberReport.Settings].
// The values are normalized, so that they can be compared as strings. They contain no secrets. For
// the backup settings, see [kv.BackupSchedule.Settings].
func (s *Settings) equal() map[string]string {
	all := map[string]string{
		"env":                s.Env,
		"heartbeat-interval": cmp.Or(s.Timing.Heartbeat, DefaultSettings().Timing.Heartbeat).String(),
		"election-timeout":   cmp.Or(s.Timing.ElectionTimeout, DefaultSettings().Timing.ElectionTimeout).String(),
		"max-request-bytes":  s.Requests.MaxBytes.String(),
		"max-key-bytes":      s.Requests.MaxKeyBytes.String(),
		"max-txn-ops":        strconv.Itoa(s.Requests.MaxTxnOps),
		"auth-token":         s.Auth.tokenFormat(),
	}
	if s.Services.dns != nil {
		var domains []string
		for _, domain := range s.Services.DNSDomains {
			domains = append(domains, strings.ToLower(strings.Trim(domain, ".")))
		}
		slices.Sort(domains)
		all["dns-domain"] = cmp.Or(strings.Join(slices.Compact(domains), ","), "concord")
		all["dns-datacenter"] = strings.ToLower(cmp.Or(s.Services.Datacenter, "dc1"))
	}
	return all
}

// tokenFormat returns the kind and the signature method of --auth-token. It omits the paths of the
// key files, because they may differ between members.
func (s *authSettings) tokenFormat() string {
	options := strings.Split(s.Token, ",")
	if options[0] != "jwt" {
		return "simple"
	}
	return strings.Join(slices.DeleteFunc(options, func(o string) bool { return o != "jwt" && !strings.HasPrefix(o, "sign-method=") }), ",")
}
