package metrics

var serviceFamilies = []Family{
	{
		Name: "concord_watches", Help: "Open watches.", Kind: Gauge, Topic: topicWatches,
		value: func(s *sample) float64 { return float64(s.member.Watches.Open) },
	},
	{
		Name: "concord_watches_behind", Kind: Gauge, Topic: topicWatches,
		Help:  "Open watches with events that their clients have not received yet.",
		value: func(s *sample) float64 { return float64(s.member.Watches.Behind) },
	},
	{
		Name: "concord_watch_lag_revisions", Help: "Number of revisions by which the slowest watch is behind.", Kind: Gauge, Topic: topicWatches,
		value: func(s *sample) float64 { return float64(s.member.Watches.Lag) },
	},
	{
		Name: "concord_watch_created_total", Help: "Watches created.", Topic: topicWatches, value: counter(watchesCreated),
	},
	{
		Name: "concord_watch_cancelled_total", Help: "Watches that ended.", Topic: topicWatches, value: counter(watchesCancelled),
	},
	{
		Name: "concord_watch_events_total", Help: "Events delivered to watches.", Topic: topicWatches, value: counter(watchEvents),
	},
	{
		Name: "concord_watch_lagging_total", Topic: topicWatches,
		Help:  "Number of times that a watch had more pending events than fit in one batch.",
		value: counter(watchesLagging),
	},

	{
		Name: "concord_leases", Help: "Number of leases.", Kind: Gauge, Topic: topicLeases,
		value: func(s *sample) float64 { return float64(s.member.Leases.Live) },
	},
	{
		Name: "concord_lease_keys", Help: "Keys attached to leases.", Kind: Gauge, Topic: topicLeases,
		value: func(s *sample) float64 { return float64(s.member.Leases.Attached) },
	},
	{
		Name: "concord_ttl_keys", Help: "Keys with their own TTL.", Kind: Gauge, Topic: topicLeases,
		value: func(s *sample) float64 { return float64(s.member.Leases.TTLs) },
	},
	{
		Name: "concord_lease_events_total", Topic: topicLeases, Labels: []string{"event"},
		Help:   "Changes of leases, by type. Every member counts all changes of the cluster.",
		values: labeledCounters(leasesGranted, "granted", "renewed", "revoked", "expired"),
	},
	{
		Name: "concord_ttl_expired_keys_total", Topic: topicLeases,
		Help:  "Keys that expired because of their own TTL.",
		value: counter(keysExpired),
	},

	{
		Name: "concord_auth_enabled", Help: "1 if authentication is enabled, otherwise 0.", Kind: Gauge, Topic: topicAccess,
		value: func(s *sample) float64 { return oneIf(s.member.Access.Enabled) },
	},
	{
		Name: "concord_auth_users", Help: "Number of users.", Kind: Gauge, Topic: topicAccess,
		value: func(s *sample) float64 { return float64(s.member.Access.Users) },
	},
	{
		Name: "concord_auth_tokens_expiring", Kind: Gauge, Topic: topicAccess,
		Help:  "Number of access tokens in the last tenth of their lifetime, and in its last 14 days.",
		value: func(s *sample) float64 { return float64(s.member.Access.ExpiringTokens) },
	},
	{
		Name: "concord_auth_roles", Help: "Number of roles.", Kind: Gauge, Topic: topicAccess,
		value: func(s *sample) float64 { return float64(s.member.Access.Roles) },
	},
	{
		Name: "concord_auth_decisions_total",
		Help: "Results of authentication and authorization: successful logins (login), failed logins (login_failed), " +
			"calls without the required permission (denied), and invalid tokens or certificates (unknown).",
		Topic: topicAccess, Labels: []string{"decision"},
		values: labeledCounters(loginsSucceeded, "login", "login_failed", "denied", "unknown"),
	},
	{
		Name: "concord_auth_passwords_checking", Help: "Password checks that are running or queued.", Kind: Gauge, Topic: topicAccess,
		value: func(s *sample) float64 { return float64(s.member.Access.Checking) },
	},

	{
		Name: "concord_connections", Help: "Open client connections.", Kind: Gauge, Topic: topicServer,
		value: func(s *sample) float64 { return float64(s.server.Connections) },
	},
	{
		Name: "concord_limit_hits_total", Topic: topicServer, Labels: []string{"limit"},
		Help:   "Number of times that a limit was reached, by name of the limit. Most limits reject a request or a connection.",
		values: limitHitsByName,
	},
	{
		Name: "concord_certificate_expiry_timestamp_seconds", Kind: Gauge, Topic: topicServer,
		Help: "Unix time when the server certificate for clients expires. Not exported without TLS.",
		values: func(s *sample, put func(v float64, labels ...string)) {
			if ends := s.server.CertificateExpiry; !ends.IsZero() {
				put(float64(ends.Unix()))
			}
		},
	},
}
