package etcd

import (
	"flag"
	"fmt"
	"maps"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/concord-kv/concord/internal/text/duration"
)

// etcdFlag is a flag of etcd 3.7. Exactly one of the fields usage, ignored and rejected is set.
type etcdFlag struct {
	name, def string
	kind      flagKind
	usage     string // help text
	ignored   string // reason why the flag has no effect, which is logged
	rejected  string // reason why the member does not start with the flag
}

// flagKind is the type of a flag value.
type flagKind uint8

const (
	textFlag     flagKind = iota
	boolFlag              // true if the flag has no value
	numberFlag            // a whole number, which can be negative
	durationFlag          // for example 1m30s
	urlsFlag              // separated by commas
	listFlag              // separated by commas
)

// Reasons why Concord ignores or rejects flags of etcd; see docs/reference/compatibility.md.
const (
	noBolt          = "Concord has no bbolt file; it stores the data in memory, and a log and snapshots on disk"
	noDiscovery     = "Concord does not use a discovery service; list the members with --initial-cluster"
	snapshotsBySize = "Concord uses the size of the log to decide when to write and delete snapshots"
	noRotation      = "Concord does not rotate log files; use a program such as logrotate"
)

// etcdFlags contains all flags in the help of etcd 3.7.5, and --config-file, with etcd's defaults.
var etcdFlags = []etcdFlag{
	{name: "config-file", usage: "YAML file with all settings; flags and environment variables are then ignored"},

	// The member.
	{name: "name", def: "default", usage: "name of this member in --initial-cluster"},
	{name: "data-dir", usage: "data directory, which only this member can use (default NAME.etcd)"},
	{name: "wal-dir", ignored: "the Raft log is always in the data directory"},
	{name: "snapshot-count", def: "10000", kind: numberFlag, ignored: snapshotsBySize},
	{name: "snapshot-catchup-entries", def: "5000", kind: numberFlag, ignored: snapshotsBySize},
	{name: "max-snapshots", def: "5", kind: numberFlag, ignored: snapshotsBySize},
	{name: "max-wals", def: "5", kind: numberFlag, ignored: snapshotsBySize},
	{name: "heartbeat-interval", def: "100", kind: numberFlag, usage: "milliseconds between two heartbeats of the leader"},
	{
		name: "election-timeout", def: "1000", kind: numberFlag,
		usage: "milliseconds without a heartbeat after which a member starts an election",
	},
	{
		name: "initial-election-tick-advance", def: "true", kind: boolFlag,
		ignored: "after a start, a member always waits less than an election timeout before its first election",
	},
	{name: "listen-peer-urls", def: "http://localhost:2380", kind: urlsFlag, usage: "URLs on which the member listens for other members"},
	{name: "listen-client-urls", def: "http://localhost:2379", kind: urlsFlag, usage: "URLs on which the member listens for clients"},
	{
		name: "listen-client-http-urls", kind: urlsFlag,
		usage: "URLs on which the member listens for HTTP requests; --listen-client-urls then accept only gRPC",
	},
	{name: "memory-mlock", def: "false", kind: boolFlag, ignored: noBolt},
	{
		name: "quota-backend-bytes", def: "0", kind: numberFlag,
		usage: "size of the data in bytes at which the NOSPACE alarm is raised; 0 means 2 GiB, a negative number means no limit",
	},
	{name: "backend-bbolt-freelist-type", ignored: noBolt},
	{name: "backend-batch-interval", def: "0s", kind: durationFlag, ignored: noBolt},
	{name: "backend-batch-limit", def: "0", kind: numberFlag, ignored: noBolt},
	{name: "max-txn-ops", def: "128", kind: numberFlag, usage: "maximum number of operations in a transaction"},
	{name: "max-request-bytes", def: "1572864", kind: numberFlag, usage: "maximum size of a request in bytes"},
	{name: "max-concurrent-streams", def: "4294967295", kind: numberFlag, usage: "maximum number of concurrent requests on one connection"},
	{name: "grpc-keepalive-min-time", def: "5s", kind: durationFlag, usage: "minimum time between two pings of a client"},
	{
		name: "grpc-keepalive-interval", def: "2h0m0s", kind: durationFlag,
		usage: "time without activity after which the server sends a ping; 0 disables pings",
	},
	{name: "grpc-keepalive-timeout", def: "20s", kind: durationFlag, usage: "time to wait for the response to a ping"},
	{name: "socket-reuse-port", def: "false", kind: boolFlag, usage: "listen with SO_REUSEPORT"},
	{name: "socket-reuse-address", def: "false", kind: boolFlag, usage: "listen with SO_REUSEADDR, which is always set"},
	{name: "enable-grpc-gateway", def: "true", kind: boolFlag, usage: "enable the JSON gateway"},
	{
		name: "raft-read-timeout", def: "5s", kind: durationFlag,
		ignored: "Concord sets the timeouts of connections between members automatically",
	},
	{
		name: "raft-write-timeout", def: "5s", kind: durationFlag,
		ignored: "Concord sets the timeouts of connections between members automatically",
	},
	{name: "feature-gates", ignored: "Concord has no feature gates"},

	// The cluster.
	{
		name: "initial-advertise-peer-urls", def: "http://localhost:2380", kind: urlsFlag,
		usage: "URLs at which other members connect to this member",
	},
	{name: "initial-cluster", def: "default=http://localhost:2380", usage: "all members as NAME=URL, separated by commas"},
	{name: "initial-cluster-state", def: "new", usage: "new forms a cluster; existing starts a member that was added to a cluster"},
	{name: "initial-cluster-token", def: "etcd-cluster", usage: "name of the cluster while it is formed"},
	{name: "advertise-client-urls", def: "http://localhost:2379", kind: urlsFlag, usage: "URLs at which clients connect to this member"},
	{name: "discovery", rejected: noDiscovery},
	{name: "discovery-token", rejected: noDiscovery},
	{name: "discovery-endpoints", kind: listFlag, rejected: noDiscovery},
	{name: "discovery-dial-timeout", def: "2s", kind: durationFlag, ignored: noDiscovery},
	{name: "discovery-request-timeout", def: "5s", kind: durationFlag, ignored: noDiscovery},
	{name: "discovery-keepalive-time", def: "2s", kind: durationFlag, ignored: noDiscovery},
	{name: "discovery-keepalive-timeout", def: "6s", kind: durationFlag, ignored: noDiscovery},
	{name: "discovery-insecure-transport", def: "true", kind: boolFlag, ignored: noDiscovery},
	{name: "discovery-insecure-skip-tls-verify", def: "false", kind: boolFlag, ignored: noDiscovery},
	{name: "discovery-cert", ignored: noDiscovery},
	{name: "discovery-key", ignored: noDiscovery},
	{name: "discovery-cacert", ignored: noDiscovery},
	{name: "discovery-user", ignored: noDiscovery},
	{name: "discovery-password", ignored: noDiscovery},
	{name: "discovery-fallback", def: "exit", ignored: noDiscovery},
	{name: "discovery-proxy", rejected: noDiscovery},
	{name: "discovery-srv", rejected: noDiscovery},
	{name: "discovery-srv-name", rejected: noDiscovery},
	{name: "strict-reconfig-check", def: "true", kind: boolFlag, usage: "reject changes of the members that would cause a loss of the quorum"},
	{name: "max-learners", def: "1", kind: numberFlag, usage: "maximum number of learners"},
	{name: "pre-vote", def: "true", kind: boolFlag, ignored: "Concord always uses pre-vote"},
	{
		name: "auto-compaction-retention", def: "0",
		usage: "old revisions to retain: a duration (in hours without a unit) or a number of revisions; 0 retains all",
	},
	{name: "auto-compaction-mode", def: "periodic", usage: "unit of the retention: periodic (a duration) or revision"},
	{name: "v2-deprecation", def: "write-only", ignored: "Concord has no v2 store"},

	// Security.
	{name: "cert-file", usage: "server certificate for clients"},
	{name: "key-file", usage: "private key of --cert-file"},
	{name: "client-cert-auth", def: "false", kind: boolFlag, usage: "require a client certificate that --trusted-ca-file has signed"},
	{name: "client-cert-file", ignored: "etcd uses this certificate to connect to itself, and Concord has no such connection"},
	{name: "client-key-file", ignored: "etcd uses this certificate to connect to itself, and Concord has no such connection"},
	{name: "client-crl-file", usage: "list of revoked client certificates"},
	{name: "client-cert-allowed-hostname", kind: listFlag, usage: "permitted alternative names (SAN) in client certificates"},
	{name: "trusted-ca-file", usage: "CA certificates for client certificates, which are then required"},
	{name: "auto-tls", def: "false", kind: boolFlag, usage: "create a self-signed certificate for clients"},
	{name: "peer-cert-file", usage: "certificate for connections between members"},
	{name: "peer-key-file", usage: "private key of --peer-cert-file"},
	{
		name: "peer-client-cert-auth", def: "false", kind: boolFlag,
		usage: "require a certificate of other members that --peer-trusted-ca-file has signed",
	},
	{name: "peer-client-cert-file", usage: "certificate for outgoing connections to members (default --peer-cert-file)"},
	{name: "peer-client-key-file", usage: "private key of --peer-client-cert-file"},
	{name: "peer-trusted-ca-file", usage: "CA certificates for the certificates of members, which are then required"},
	{name: "peer-cert-allowed-cn", kind: listFlag, usage: "permitted common names in the certificates of members"},
	{name: "peer-cert-allowed-hostname", kind: listFlag, usage: "permitted alternative names (SAN) in the certificates of members"},
	{
		name: "peer-auto-tls", def: "false", kind: boolFlag,
		usage: "create a self-signed certificate for members; certificates of members are then not verified",
	},
	{name: "peer-crl-file", usage: "list of revoked certificates of members"},
	{
		name: "peer-skip-client-san-verification", def: "false", kind: boolFlag,
		usage: "do not compare the address of a member with its certificate",
	},
	{name: "self-signed-cert-validity", def: "1", kind: numberFlag, usage: "validity of self-signed certificates in years"},
	{name: "cipher-suites", kind: listFlag, usage: "TLS 1.2 cipher suites; insecure suites are ignored"},
	{name: "cors", def: "*", kind: listFlag, usage: "origins of web pages that can send requests"},
	{name: "host-whitelist", def: "*", kind: listFlag, usage: "host names that requests without TLS can use for this member"},
	{name: "tls-min-version", def: "TLS1.2", usage: "minimum TLS version: TLS1.2 or TLS1.3"},
	{name: "tls-max-version", usage: "maximum TLS version: TLS1.2 or TLS1.3 (default: the latest)"},

	// Authentication.
	{name: "auth-token", def: "simple", usage: "format of login tokens: simple, or jwt with options"},
	{name: "auth-token-ttl", def: "300", kind: numberFlag, usage: "seconds until a simple token expires; a use in the second half renews it"},
	{name: "bcrypt-cost", def: "10", kind: numberFlag, ignored: "Concord hashes passwords with argon2id, not with bcrypt"},

	// Log, metrics and traces.
	{name: "enable-pprof", def: "false", kind: boolFlag, usage: "serve /debug/pprof/ on the client port"},
	{name: "metrics", def: "basic", ignored: "Concord always provides the metrics that etcd provides with --metrics=extensive"},
	{name: "listen-metrics-urls", kind: urlsFlag, usage: "additional URLs that serve only /metrics and /health"},
	{name: "logger", def: "zap", ignored: "Concord has only one logger"},
	{name: "log-outputs", def: "default", kind: listFlag, usage: "stderr, stdout or file names"},
	{name: "log-level", def: "info", usage: "debug, info, warn, error, panic or fatal"},
	{name: "log-format", def: "json", usage: "json or console"},
	{name: "enable-log-rotation", def: "false", kind: boolFlag, ignored: noRotation},
	{name: "log-rotation-config-json", def: `{"maxsize": 100, "maxage": 0, "maxbackups": 0, "localtime": false, "compress": false}`, ignored: noRotation},
	{
		name: "warning-unary-request-duration", def: "300ms", kind: durationFlag,
		usage: "log requests that take longer than this, with the duration of each phase",
	},
	{
		name: "warning-apply-duration", def: "100ms", kind: durationFlag,
		ignored: "the log messages of --warning-unary-request-duration also contain the time to apply the request",
	},
	{name: "enable-distributed-tracing", def: "false", kind: boolFlag, usage: "send traces of sampled requests to an OpenTelemetry collector"},
	{name: "distributed-tracing-address", def: "localhost:4317", usage: "HOST:PORT of the collector (OTLP over gRPC without TLS)"},
	{name: "distributed-tracing-service-name", def: "etcd", usage: "service name in traces; must be the same on all members"},
	{name: "distributed-tracing-instance-id", usage: "name of this member in traces (default --name)"},
	{
		name: "distributed-tracing-sampling-rate", def: "0", kind: numberFlag,
		usage: "number of traced requests per million; requests that the caller traces are always traced",
	},

	// Maintenance.
	{
		name: "corrupt-check-time", def: "0s", kind: durationFlag,
		ignored: "the leader compares the data of all members every two election timeouts",
	},
	{
		name: "compact-hash-check-time", def: "1m0s", kind: durationFlag,
		ignored: "the leader compares the data of all members every two election timeouts",
	},
	{
		name: "compaction-batch-limit", def: "0", kind: numberFlag,
		ignored: "Concord deletes old revisions in steps of a fixed size, between other requests",
	},
	{
		name: "compaction-sleep-interval", def: "0s", kind: durationFlag,
		ignored: "Concord deletes old revisions in steps of a fixed size, between other requests",
	},
	{
		name: "watch-progress-notify-interval", def: "0s", kind: durationFlag,
		usage: "time without events after which a watch receives a progress notification, if it requested them; 0 means 10 minutes",
	},
	{name: "bootstrap-defrag-threshold-megabytes", def: "0", kind: numberFlag, ignored: noBolt},
	{name: "downgrade-check-time", def: "5s", kind: durationFlag, ignored: "a downgrade of Concord needs no periodic check"},
	{name: "force-new-cluster", def: "false", kind: boolFlag, usage: "form a new cluster of this member, with its existing data"},
	{
		name: "unsafe-no-fsync", def: "false", kind: boolFlag,
		ignored: "Concord always writes a change to disk before it acknowledges the change",
	},
}

// ownFlags contains flags that etcd does not have.
var ownFlags = []etcdFlag{
	{name: "enable-console", def: "false", kind: boolFlag, usage: "serve Concord's web console at /ui/ on the client port"},
}

// etcdFileOnlyFlags contains settings that etcd accepts only in its settings file.
var etcdFileOnlyFlags = []etcdFlag{
	{name: "client-cert-allowed-cn", kind: listFlag, usage: "permitted common names in client certificates"},
	{
		name: "client-skip-client-san-verification", kind: boolFlag,
		ignored: "Concord never compares the address of a client with its certificate",
	},
}

const (
	noProxy  = "Concord has no proxy for the v2 API"
	alwaysOn = "Concord always does this"
)

// removedEtcdFlags contains flags of etcd 3.4 to 3.6 that do not exist in etcd 3.7.
var removedEtcdFlags = []etcdFlag{
	{name: "debug", def: "false", kind: boolFlag, ignored: "use --log-level=debug"},
	{name: "log-package-levels", ignored: "use --log-level"},
	{name: "enable-v2", def: "false", kind: boolFlag, ignored: "Concord has no v2 store"},
	{name: "experimental-enable-v2v3", ignored: "Concord has no v2 store"},
	{name: "proxy", def: "off", rejected: noProxy},
	{name: "proxy-failure-wait", def: "5000", kind: numberFlag, ignored: noProxy},
	{name: "proxy-refresh-interval", def: "30000", kind: numberFlag, ignored: noProxy},
	{name: "proxy-dial-timeout", def: "1000", kind: numberFlag, ignored: noProxy},
	{name: "proxy-write-timeout", def: "5000", kind: numberFlag, ignored: noProxy},
	{name: "proxy-read-timeout", def: "0", kind: numberFlag, ignored: noProxy},
	{name: "experimental-initial-corrupt-check", def: "false", kind: boolFlag, ignored: alwaysOn},
	{name: "experimental-compact-hash-check-enabled", def: "false", kind: boolFlag, ignored: alwaysOn},
	{name: "experimental-enable-lease-checkpoint", def: "false", kind: boolFlag, ignored: alwaysOn},
	{name: "experimental-enable-lease-checkpoint-persist", def: "false", kind: boolFlag, ignored: alwaysOn},
	{name: "experimental-stop-grpc-service-on-defrag", def: "false", kind: boolFlag, ignored: noBolt},
	{name: "experimental-txn-mode-write-with-shared-buffer", def: "true", kind: boolFlag, ignored: noBolt},
}

// experimentalEtcdFlags contains flags that had the prefix experimental- in etcd 3.4 to 3.6.
var experimentalEtcdFlags = []string{
	"backend-bbolt-freelist-type", "bootstrap-defrag-threshold-megabytes", "compact-hash-check-time", "compaction-batch-limit",
	"compaction-sleep-interval", "corrupt-check-time", "distributed-tracing-address", "distributed-tracing-instance-id",
	"distributed-tracing-sampling-rate", "distributed-tracing-service-name", "downgrade-check-time", "enable-distributed-tracing",
	"max-learners", "memory-mlock", "peer-skip-client-san-verification", "snapshot-catchup-entries", "warning-apply-duration",
	"warning-unary-request-duration", "watch-progress-notify-interval",
}

// obsoleteEtcdFlags contains flags that etcd accepts and ignores.
var obsoleteEtcdFlags = []string{
	"cluster-active-size", "cluster-remove-delay", "cluster-sync-interval", "config", "force",
	"max-result-buffer", "max-retry-attempts", "peer-heartbeat-interval", "peer-election-timeout",
	"retry-interval", "snapshot", "v", "vv",
}

// etcdValue is the value of one of etcd's flags. It implements flag.Value.
type etcdValue struct {
	*etcdFlag
	value string
	isSet bool
}

func (v *etcdValue) String() string { return v.value }

// IsBoolFlag implements an optional interface of package flag: the flag needs no value.
func (v *etcdValue) IsBoolFlag() bool { return v.etcdFlag != nil && v.kind == boolFlag }

func (v *etcdValue) Set(s string) error {
	if err := v.check(s); err != nil {
		return err
	}
	v.value, v.isSet = s, true
	return nil
}

func (v *etcdValue) check(s string) (err error) {
	switch v.kind {
	case boolFlag:
		_, err = strconv.ParseBool(s)
	case numberFlag:
		_, err = strconv.ParseInt(s, 0, 64)
	case durationFlag:
		_, err = duration.Parse(s)
	case urlsFlag:
		_, err = parseURLs(s)
	}
	return err
}

// parseURLs parses a list of URLs with the rules of etcd, and removes duplicates.
func parseURLs(s string) ([]url.URL, error) {
	var urls []url.URL
	seen := map[string]bool{}
	for _, text := range splitList(s) {
		u, err := url.Parse(text)
		switch {
		case err != nil:
			return nil, err
		case u.Scheme == "unix" || u.Scheme == "unixs":
		case u.Scheme != "http" && u.Scheme != "https":
			return nil, fmt.Errorf("URL scheme must be http, https, unix, or unixs: %s", text)
		case u.Port() == "":
			return nil, fmt.Errorf(`URL address does not have the form "host:port": %s`, text)
		case u.Path != "":
			return nil, fmt.Errorf("URL must not contain a path: %s", text)
		}
		if !seen[u.String()] {
			urls = append(urls, *u)
		}
		seen[u.String()] = true
	}
	return urls, nil
}

func splitList(s string) []string {
	var list []string
	for _, text := range strings.Split(s, ",") {
		text = strings.TrimSpace(text)
		if text != "" {
			list = append(list, text)
		}
	}
	return list
}

type etcdValues map[string]*etcdValue

func newEtcdValues() etcdValues {
	v := etcdValues{}
	for _, flags := range [][]etcdFlag{etcdFlags, ownFlags, etcdFileOnlyFlags, removedEtcdFlags} {
		for i := range flags {
			v[flags[i].name] = &etcdValue{etcdFlag: &flags[i], value: flags[i].def}
		}
	}
	for _, name := range experimentalEtcdFlags {
		v["experimental-"+name] = v[name]
	}
	return v
}

// addTo adds all flags to fs.
func (v etcdValues) addTo(fs *flag.FlagSet) {
	for _, name := range v.commandLine() {
		fs.Var(v[name], name, "")
	}
	for _, name := range obsoleteEtcdFlags {
		fs.Var(&etcdValue{etcdFlag: &etcdFlag{name: name, kind: boolFlag}}, name, "")
	}
}

// commandLine returns the sorted names of etcd's flags, without those that are valid only in a
// configuration file.
func (v etcdValues) commandLine() []string {
	return slices.DeleteFunc(slices.Sorted(maps.Keys(v)), func(name string) bool {
		return slices.ContainsFunc(etcdFileOnlyFlags, func(f etcdFlag) bool { return f.name == name })
	})
}

func (v etcdValues) get(name string) *etcdValue {
	value := v[name]
	if value == nil {
		panic("unknown etcd flag --" + name)
	}
	return value
}

func (v etcdValues) text(name string) string { return v.get(name).value }
func (v etcdValues) isSet(name string) bool  { return v.get(name).isSet }

// The following methods ignore errors, because Set has checked the values.

func (v etcdValues) enabled(name string) bool {
	on, _ := strconv.ParseBool(v.text(name))
	return on
}

func (v etcdValues) number(name string) int64 {
	n, _ := strconv.ParseInt(v.text(name), 0, 64)
	return n
}

func (v etcdValues) duration(name string) time.Duration {
	d, _ := duration.Parse(v.text(name))
	return d
}

func (v etcdValues) urls(name string) []url.URL {
	urls, _ := parseURLs(v.text(name))
	return urls
}

func (v etcdValues) list(name string) []string { return splitList(v.text(name)) }

func (f *etcdFlag) helpText() string {
	switch {
	case f.rejected != "":
		return "Not supported: " + f.rejected
	case f.ignored != "":
		return "No effect: " + f.ignored
	}
	return f.usage
}
