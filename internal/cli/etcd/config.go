package etcd

import (
	"cmp"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"math"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/concord-kv/concord"
	"github.com/concord-kv/concord/internal/cli/cmdutil"
	"github.com/concord-kv/concord/internal/daemon/process"
	"github.com/concord-kv/concord/internal/input/usererr"
	"github.com/concord-kv/concord/internal/member"
	"github.com/concord-kv/concord/internal/setup/certs"
	"github.com/concord-kv/concord/internal/telemetry/tracing"
	"github.com/concord-kv/concord/internal/text/duration"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/server"
)

const (
	// etcdQuota is etcd's default quota in bytes.
	etcdQuota = 2 << 30
	// etcdKeyBytes is the maximum size of a key with 'concord etcd'. The real etcd has no such
	// limit; it limits only the size of the request.
	etcdKeyBytes = 64 << 10
	// etcdDepth is the maximum nesting of transactions.
	etcdDepth = 256
)

func (v etcdValues) limits() kv.Limits {
	return kv.Limits{KeyBytes: etcdKeyBytes, RequestBytes: v.number("max-request-bytes"), Ops: int(v.number("max-txn-ops")), Depth: etcdDepth}
}

// compaction returns how much history is retained, according to --auto-compaction-retention.
func (v etcdValues) compaction() (c concord.Compaction, err error) {
	text := cmp.Or(v.text("auto-compaction-retention"), "0")
	n, err := strconv.ParseInt(text, 10, 64)
	switch {
	case err == nil && n >= 0 && v.text("auto-compaction-mode") == "revision":
		c.Revisions = n
	case err == nil && n >= 0:
		c.Age = time.Duration(n) * time.Hour
	default:
		if c.Age, err = duration.Parse(text); err != nil || c.Age < 0 || v.text("auto-compaction-mode") == "revision" {
			return c, usererr.Usagef("error parsing CompactionRetention: invalid value %q for the mode %s", text, v.text("auto-compaction-mode"))
		}
		return c, nil
	}
	return c, nil
}

// quota returns the quota in bytes; 0 means no quota.
func (v etcdValues) quota() int64 {
	switch n := v.number("quota-backend-bytes"); {
	case n == 0:
		return etcdQuota
	case n < 0:
		return 0
	default:
		return n
	}
}

func (v etcdValues) slowRequest() time.Duration {
	const unset = 300 * time.Millisecond
	return max(cmp.Or(v.duration("warning-unary-request-duration"), unset), 1) // a negative value logs all requests
}

// perMillion is the maximum of --distributed-tracing-sampling-rate. That flag says how many out of
// one million spans are sampled.
const perMillion = 1_000_000

func (v etcdValues) tracing() tracing.Config {
	return tracing.Config{
		Endpoint: "http://" + v.text("distributed-tracing-address"), Protocol: "grpc",
		Sample:  float64(v.number("distributed-tracing-sampling-rate")) / perMillion,
		Service: v.text("distributed-tracing-service-name"), Version: concord.Version,
		Member: cmp.Or(v.text("distributed-tracing-instance-id"), v.text("name")),
	}
}

func (v etcdValues) serverConfig(log *slog.Logger) server.Config {
	interval := v.duration("grpc-keepalive-interval")
	if interval == 0 {
		interval = math.MaxInt64
	}
	election := time.Duration(v.number("election-timeout")) * time.Millisecond
	return server.Config{
		Logger: log, Limits: v.limits(),
		Streams: uint32(min(v.number("max-concurrent-streams"), math.MaxUint32)),
		Etcd: server.EtcdConfig{
			// As in etcd, the minimum is one and a half election timeouts, rounded up to seconds.
			MinLeaseTTL:   (election*3/2 + time.Second - 1).Truncate(time.Second),
			WatchProgress: v.duration("watch-progress-notify-interval"), Quota: v.quota(),
			RequestTimeout: process.EtcdRequestTimeout(election),
		},
		Auth: server.AuthConfig{Token: v.text("auth-token"), TTL: time.Duration(v.number("auth-token-ttl")) * time.Second},
		HTTP: server.HTTPConfig{
			Origins: listOrAll(v.list("cors")), Hosts: listOrAll(v.list("host-whitelist")), NoGateway: !v.enabled("enable-grpc-gateway"),
			Profiles: v.enabled("enable-pprof"), Console: v.enabled("enable-console"),
		},
		KeepAlive: server.KeepAliveConfig{
			MinTime: v.duration("grpc-keepalive-min-time"), Interval: interval,
			Timeout: v.duration("grpc-keepalive-timeout"), OnlyWithCalls: true,
		},
	}
}

// listOrAll returns the list, or "*" if it is empty, because an empty list permits everything in
// etcd.
func listOrAll(list []string) []string {
	if len(list) == 0 {
		return []string{"*"}
	}
	return list
}

// peerAddr returns the address in a peer URL: HOST:PORT or unix://PATH.
func peerAddr(u *url.URL) string {
	if u.Scheme == "unix" {
		return "unix://" + u.Host + u.Path
	}
	return u.Host
}

// members returns the first address of each member in --initial-cluster, by name.
func (v etcdValues) members() (map[string]string, error) {
	members := map[string]string{}
	for _, item := range splitList(v.text("initial-cluster")) {
		name, text, ok := strings.Cut(item, "=")
		urls, err := parseURLs(text)
		if !ok || err != nil || len(urls) != 1 {
			return nil, usererr.Usagef("--initial-cluster: invalid item %q: must be NAME=URL", item)
		}
		if members[name] == "" {
			members[name] = peerAddr(&urls[0])
		}
	}
	own, ok := members[v.text("name")]
	if !ok {
		return nil, usererr.Usagef("couldn't find local name %q in the initial cluster configuration", v.text("name"))
	}
	advertised := v.urls("initial-advertise-peer-urls")
	if !slices.ContainsFunc(advertised, func(u url.URL) bool { return peerAddr(&u) == own }) {
		return nil, usererr.Usagef("--initial-cluster has %s=%s but missing from --initial-advertise-peer-urls=%s",
			v.text("name"), own, v.text("initial-advertise-peer-urls"))
	}
	return members, nil
}

// nodeOptions returns the options for concord.Open. If started is true, the member already belongs
// to a cluster, and --initial-cluster is ignored.
func (v etcdValues) nodeOptions(log *slog.Logger, started bool) ([]concord.Option, error) {
	members, err := v.members()
	if err != nil && !started {
		return nil, err
	}
	if err != nil {
		members = map[string]string{v.text("name"): peerAddr(&v.urls("initial-advertise-peer-urls")[0])}
	}
	compaction, err := v.compaction()
	if err != nil {
		return nil, err
	}
	var clients []string
	for _, u := range v.urls("advertise-client-urls") {
		clients = append(clients, u.String())
	}
	opts := []concord.Option{
		concord.Name(v.text("name")), concord.Logger(log), concord.Limits(v.limits()),
		concord.Timing(time.Duration(v.number("heartbeat-interval"))*time.Millisecond,
			time.Duration(v.number("election-timeout"))*time.Millisecond),
		concord.Peers("", members), concord.ClusterToken(v.text("initial-cluster-token")), concord.OperatorManaged(),
		concord.ClientAddrs(clients...), concord.AutoCompaction(compaction), concord.SlowRequests(v.slowRequest()),
	}
	if v.text("initial-cluster-state") == "existing" && !started {
		opts = append(opts, concord.JoinExisting())
	}
	if v.enabled("force-new-cluster") && started {
		opts = append(opts, concord.KeepData())
	}
	return opts, nil
}

// certFiles returns the TLS files for clients (prefix "") or for other members (prefix "peer-").
func (v etcdValues) certFiles(prefix string, log *slog.Logger) (certs.Files, error) {
	suites, err := cipherSuites(v.list("cipher-suites"), log)
	return certs.Files{
		Cert: v.text(prefix + "cert-file"), Key: v.text(prefix + "key-file"), CA: v.text(prefix + "trusted-ca-file"),
		RequireClient: v.enabled(prefix+"client-cert-auth") || v.text(prefix+"trusted-ca-file") != "",
		MinVersion:    tlsVersions[v.text("tls-min-version")], MaxVersion: tlsVersions[v.text("tls-max-version")], Suites: suites,
	}, err
}

func usesTLS(u *url.URL) bool { return u.Scheme == "https" || u.Scheme == "unixs" }

// clientTLS returns the TLS configuration of the client URLs, or nil if there are no certificates.
func (v etcdValues) clientTLS(log *slog.Logger) (*tls.Config, error) {
	f, err := v.certFiles("", log)
	if err != nil {
		return nil, err
	}
	f.CRL, f.AllowedNames, f.AllowedCNs = v.text("client-crl-file"), v.list("client-cert-allowed-hostname"), v.list("client-cert-allowed-cn")
	if f.Cert == "" && f.Key == "" {
		if !v.enabled("auto-tls") {
			return nil, nil
		}
		if err := v.createCertificate(&f, "client", "listen-client-urls", "listen-client-http-urls"); err != nil {
			return nil, err
		}
	} else if v.enabled("auto-tls") {
		log.Warn("ignoring --auto-tls because --cert-file is set")
	}
	source, err := certs.Open(f, log)
	if err != nil {
		return nil, err
	}
	return source.Server("h2", "http/1.1")
}

// createCertificate creates a self-signed certificate in the data directory and sets the paths of
// its files in f. The certificate is valid for the hosts in the URLs of the given flags.
func (v etcdValues) createCertificate(f *certs.Files, use string, flags ...string) (err error) {
	var hosts []string
	for _, name := range flags {
		for _, u := range v.urls(name) {
			hosts = append(hosts, u.Hostname())
		}
	}
	years := v.number("self-signed-cert-validity")
	if years <= 0 {
		return usererr.Usagef("selfSignedCertValidity is invalid,it should be greater than 0")
	}
	f.Cert, f.Key, err = certs.SelfSigned(filepath.Join(v.text("data-dir"), "fixtures", use), hosts, time.Duration(years)*365*24*time.Hour)
	return err
}

// peerTLS returns the settings for TLS between members, or nil if the URLs do not use https.
func (v etcdValues) peerTLS(log *slog.Logger) (*member.TLSConfig, error) {
	listen := v.urls("listen-peer-urls")
	encrypted := slices.ContainsFunc(listen, func(u url.URL) bool { return usesTLS(&u) })
	for _, u := range append(listen, v.urls("initial-advertise-peer-urls")...) {
		switch {
		case u.Scheme == "unixs":
			return nil, usererr.Usagef("invalid peer URL %s: TLS is not supported on Unix sockets between members", u.String())
		case usesTLS(&u) != encrypted:
			return nil, usererr.Usagef("peer URLs must either all use http or all use https")
		}
	}
	if !encrypted {
		if v.text("peer-cert-file") != "" || v.enabled("peer-auto-tls") {
			log.Warn("ignoring peer certificates because the peer URLs use http")
		}
		return nil, nil
	}
	f, err := v.certFiles("peer-", log)
	if err != nil {
		return nil, err
	}
	f.ClientCert, f.ClientKey = v.text("peer-client-cert-file"), v.text("peer-client-key-file")
	f.CRL, f.AllowedNames, f.AllowedCNs = v.text("peer-crl-file"), v.list("peer-cert-allowed-hostname"), v.list("peer-cert-allowed-cn")
	f.MatchAddress = !v.enabled("peer-skip-client-san-verification")
	if f.Cert == "" && f.Key == "" {
		if !v.enabled("peer-auto-tls") {
			return nil, usererr.Usagef("TLS key/cert (--peer-cert-file, --peer-key-file) must be provided for peer URLs with HTTPS scheme")
		}
		f.TrustServer = true
		if err := v.createCertificate(&f, "peer", "listen-peer-urls"); err != nil {
			return nil, err
		}
	} else if v.enabled("peer-auto-tls") {
		log.Warn("ignoring --peer-auto-tls because --peer-cert-file is set")
	}
	source, err := certs.Open(f, log)
	if err != nil {
		return nil, err
	}
	cfg, err := source.Server()
	return &member.TLSConfig{Server: cfg, Client: source.Client}, err
}

// logLevels contains the log levels of etcd.
var logLevels = map[string]slog.Level{
	"debug": slog.LevelDebug, "info": slog.LevelInfo, "warn": slog.LevelWarn, "error": slog.LevelError,
	"panic": slog.LevelError + 4, "fatal": slog.LevelError + 8,
}

// logger returns a logger in etcd's log format, and a function that closes the log files.
func (v etcdValues) logger(std cmdutil.Streams, level *slog.LevelVar) (log *slog.Logger, close func() error, err error) {
	initial, ok := logLevels[v.text("log-level")]
	if !ok {
		return nil, nil, usererr.Usagef("unrecognized level: %q", v.text("log-level"))
	}
	level.Set(initial)
	formats := map[string]process.HandlerFunc{"json": process.LogFormats["json"], "console": process.LogFormats["text"]}
	format, ok := formats[v.text("log-format")]
	if !ok {
		return nil, nil, usererr.Usagef("unknown log format: %q", v.text("log-format"))
	}
	var closers []func() error
	close = func() error {
		var errs []error
		for _, c := range closers {
			errs = append(errs, c())
		}
		return errors.Join(errs...)
	}
	var outputs []io.Writer
	for _, name := range v.list("log-outputs") {
		switch name {
		case "default", "stderr", "systemd/journal":
			outputs = append(outputs, std.Err)
		case "stdout":
			outputs = append(outputs, std.Out)
		default:
			f, err := os.OpenFile(name, os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
			if err != nil {
				return nil, nil, errors.Join(fmt.Errorf("open log file: %w", err), close())
			}
			w := process.NewLogWriter(f)
			outputs = append(outputs, w)
			closers = append(closers, func() error { w.Wait(time.Second); return f.Close() })
		}
	}
	return process.NewMemberLogger(format, &slog.HandlerOptions{Level: level, ReplaceAttr: zapAttr}, outputs...), close, nil
}

// zapAttr changes an attribute to the format of etcd's log: the time has the key ts, levels are in
// lower case, and durations have a unit.
func zapAttr(groups []string, a slog.Attr) slog.Attr {
	switch {
	case a.Value.Kind() == slog.KindDuration:
		a.Value = slog.StringValue(a.Value.Duration().String())
	case len(groups) > 0:
	case a.Key == slog.TimeKey:
		a.Key = "ts"
	case a.Key == slog.LevelKey:
		a.Value = slog.StringValue(strings.ToLower(a.Value.String()))
	}
	return a
}
