package daemon

import (
	"cmp"
	"errors"
	"log/slog"
	"maps"
	"net"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/pflag"

	"github.com/concord-kv/concord"
	"github.com/concord-kv/concord/internal/daemon/process"
	"github.com/concord-kv/concord/internal/input/flagvalue"
	"github.com/concord-kv/concord/internal/input/usererr"
	"github.com/concord-kv/concord/kv"
)

// Settings contains the settings of a member. The file settings.go explains the struct tags.
type Settings struct {
	Env        string   `set:"env" usage:"dev (data in ./data, authentication is optional) or prod (data in /var/lib/concord, authentication is required)"`
	Name       string   `set:"name" usage:"name of this member (default n1, or with --cluster the host name)"`
	DataDir    string   `set:"data-dir" usage:"data directory, which only this member can use (default ./data/dev/NAME, or with --env prod /var/lib/concord/NAME; with --cluster, CLUSTER/NAME replaces NAME)"`
	ClientAddr string   `set:"client-addr" usage:"address on which the member listens for clients (default 127.0.0.1:2379)"`
	Advertise  []string `set:"client-advertise" usage:"addresses at which clients connect to this member, as HOST:PORT (default: the address of --client-addr, or the addresses of this machine; if --tls-cert does not contain them, its name for this machine)"`
	Insecure   bool     `set:"insecure" usage:"permit connections without TLS on addresses other than loopback; others in the network can then read all data, including tokens"`
	NoHistory  bool     `set:"no-history" usage:"form a new cluster without history; 'concord cluster history' changes the history of a cluster that exists"`
	Placement  Placement
	Peers      peerSettings
	Timing     timingSettings
	Requests   requestSettings
	Limits     process.Limits
	Web        webSettings
	Services   Services
	Backups    backupSettings
	Auth       authSettings
	Cluster    Cluster
	Log        logSettings
	Metrics    metricSettings
	Traces     traceSettings
	TLS        tlsSettings

	path string // of the settings file, or empty
	// File contains the text of each setting in the settings file. Load sets it.
	File map[string]string

	clients   net.Listener // for clients; set by findPorts
	OnServing func()       // called when the member starts to serve clients; can be nil
	dataBase  string       // contains the default data directories; empty if --data-dir is set
	embedded  bool         // the member runs inside the process of an application
}

type peerSettings struct {
	Addr   string   `set:"peer-addr" usage:"address on which the member listens for other members (default: the address of this member in --peers, or with --cluster :2380)"`
	All    []string `set:"peers" usage:"all members that form the cluster, including this one, as NAME=HOST:PORT; without --peers and --cluster, the member forms a cluster alone"`
	Rejoin bool     `set:"rejoin" usage:"rename a damaged data directory, and join the cluster again with a new member ID"`
	Keep   bool     `set:"keep-data" usage:"keep the data of this member if another cluster has the same name and secret, but other data; start the other members with empty data directories and --rejoin"`
}

// dataBases has the parent of the default data directories for each value of --env.
var dataBases = map[string]string{"dev": filepath.Join("data", "dev"), "prod": "/var/lib/concord"}

// requestSettings limits the size of requests.
type requestSettings struct {
	MaxBytes    flagvalue.ByteSize `set:"max-request-bytes" usage:"maximum size of the keys and values in one request, for example 67108864 or 64MiB"`
	MaxKeyBytes flagvalue.ByteSize `set:"max-key-bytes" usage:"maximum size of a key, at most 64KiB"`
	MaxTxnOps   int                `set:"max-txn-ops" usage:"maximum number of comparisons, and of operations per branch, in one transaction"`
}

func (s *requestSettings) check() error {
	switch {
	case s.MaxKeyBytes < 1 || s.MaxKeyBytes > 64<<10:
		return usererr.Usagef("invalid value %s for --max-key-bytes: must be 1 to 64KiB", s.MaxKeyBytes)
	case s.MaxBytes < 1 || s.MaxBytes > 1<<30:
		return usererr.Usagef("invalid value %s for --max-request-bytes: must be 1 to 1GiB", s.MaxBytes)
	case s.MaxTxnOps < 1:
		return usererr.Usagef("invalid value %d for --max-txn-ops: must be positive", s.MaxTxnOps)
	}
	return nil
}

// timingSettings contains the timing of the cluster. The settings must be the same on all members.
type timingSettings struct {
	Heartbeat       time.Duration `set:"heartbeat-interval" usage:"time between two heartbeats of the leader"`
	ElectionTimeout time.Duration `set:"election-timeout" usage:"time without a heartbeat after which a member starts an election"`
}

type logSettings struct {
	Level  string        `set:"log-level" usage:"debug, info, warn or error (default info); no level logs every request"`
	Format string        `set:"log-format" usage:"log format: text or json"`
	Slow   time.Duration `set:"slow-request-threshold" usage:"log requests that take at least this time, with the duration of each phase; 0 disables this"`

	configured func() (string, error) // reads the level again; see configuredLogLevel
}

// DefaultSettings returns the settings that a member uses if no flag, environment variable or
// settings file changes them.
func DefaultSettings() Settings {
	return Settings{
		Env:      "dev",
		Timing:   timingSettings{Heartbeat: 100 * time.Millisecond, ElectionTimeout: time.Second},
		Requests: requestSettings{MaxBytes: 64 << 20, MaxKeyBytes: 1024, MaxTxnOps: 10_000},
		Limits:   process.Limits{Memory: process.DefaultMemoryLimit},
		Backups:  defaultBackupSettings(),
		Auth:     authSettings{Token: "simple"},
		Services: Services{DNSAddr: DefaultDNSAddr},
		Log:      logSettings{Format: "text", Slow: time.Second}, TLS: tlsSettings{MinVersion: "1.3"},
	}
}

// AddFlags adds a flag for each setting.
func (s *Settings) AddFlags(flags *pflag.FlagSet) {
	addSettingFlags(flags, s)
	setSettingsGroup(flags, flagvalue.ClusterFlags, &s.Cluster, &s.Placement, &s.Peers, &s.Timing)
	setSettingsGroup(flags, flagvalue.AccessFlags, &s.TLS, &s.Auth, &s.Web)
	setSettingsGroup(flags, flagvalue.ServiceFlags, &s.Services)
	setSettingsGroup(flags, flagvalue.BackupFlags, &s.Backups)
	setSettingsGroup(flags, flagvalue.LimitFlags, &s.Requests, &s.Limits)
	setSettingsGroup(flags, flagvalue.TelemetryFlags, &s.Log, &s.Metrics, &s.Traces)
}

// SetValueRules defines how [flagvalue.Check] treats empty values, zeros and paths in the flags of
// [Settings.AddFlags].
func SetValueRules(flags *pflag.FlagSet) {
	// By default, only warn about an empty or zero flag value. Earlier releases accepted such
	// values, and existing command lines must keep working.
	flags.VisitAll(func(f *pflag.Flag) { flagvalue.OnEmpty(flags, flagvalue.Warn, f.Name) })
	flagvalue.OnEmpty(flags, flagvalue.Reject, "data-dir", "name", "cluster", "peers", "backup-to", "backup-recipient")
	flagvalue.OnZero(flags, flagvalue.Warn, "bootstrap-expect", "dns-rate", "max-connections", "max-connections-per-address", "max-streams",
		"max-watches", "metrics-interval", "slow-reader-timeout", "election-timeout", "heartbeat-interval")
	flagvalue.OnZero(flags, flagvalue.Reject, "move-clients-within")
	flagvalue.WritesPath(flags, "data-dir", "backup-to")
}

// Load reads settings from the environment and from the settings file. Command-line flags take
// precedence. path names the settings file, or is "" if there is none.
func (s *Settings) Load(flags *pflag.FlagSet, path string) (err error) {
	s.Log.configured, s.path = configuredLogLevel(flags, path), path
	s.File, err = loadSettings(flags, s, path)
	return err
}

// Check validates the settings, and sets the defaults that depend on other settings.
func (s *Settings) Check() error {
	if s.Name == "" && s.Cluster.Name == "" {
		s.Name = "n1"
	}
	if s.Name != "" {
		if err := flagvalue.CheckMemberName(s.Name); err != nil {
			return err
		}
	}
	base, isKnown := dataBases[s.Env]
	if !isKnown {
		return usererr.Usagef("invalid value %q for --env: must be dev or prod", s.Env)
	}
	if err := s.Cluster.check(s); err != nil {
		return err
	}
	if err := s.Placement.check(s); err != nil {
		return err
	}
	s.Log.Level = cmp.Or(s.Log.Level, "info")
	if s.DataDir == "" {
		s.dataBase, s.DataDir = base, filepath.Join(base, s.Cluster.Name, s.Name)
	}
	s.ClientAddr = cmp.Or(s.ClientAddr, flagvalue.DefaultEndpoint)
	if err := errors.Join(s.Requests.check(), s.Limits.Check(), s.Web.check(), s.Metrics.check(), s.Backups.check(s.DataDir)); err != nil {
		return err
	}
	if err := s.Auth.check(s.Env); err != nil {
		return err
	}
	if err := s.Services.Check(); err != nil {
		return err
	}
	return s.checkAddrs()
}

// CheckBeforeSetup validates the settings of a member whose files are not written yet. It assumes
// that the cluster secret and the certificate authority will be in keysDir.
func (s Settings) CheckBeforeSetup(keysDir string) error {
	s.Env, s.Auth.RootTokenFile, s.Cluster.SecretFile, s.Cluster.secretPending = "prod", "", "", true
	s.TLS.Cert, s.TLS.Key, s.TLS.ClientCA, s.TLS.Authority = "", "", "", keysDir
	s.Cluster.Expect, s.Cluster.JoinOnly = 0, true
	return s.Check()
}

func (s *Settings) checkAddrs() error {
	examples := map[string]string{"--client-advertise": "10.0.0.1:2379", "--peer-advertise": "10.0.0.1:2380"}
	for flag, addrs := range map[string][]string{"--client-advertise": s.Advertise, "--peer-advertise": s.Cluster.Advertise} {
		for _, addr := range addrs {
			host, port, err := net.SplitHostPort(addr)
			if ip := net.ParseIP(host); err != nil || host == "" || port == "" || ip != nil && ip.IsUnspecified() {
				return usererr.Usagef("invalid value %q for %s: must be the HOST:PORT at which others connect to this member, "+
					"for example %s", addr, flag, examples[flag])
			}
		}
	}
	if err := s.checkAddr("--client-addr", s.ClientAddr); err != nil {
		return err
	}
	if err := s.TLS.check(len(s.Peers.All) > 0 || s.Cluster.Name != ""); err != nil {
		return err
	}
	if s.Cluster.Name != "" {
		return nil
	}
	if len(s.Peers.All) == 0 {
		if s.Peers.Addr != "" {
			return usererr.Usagef("--peer-addr requires --cluster or --peers")
		}
		return nil
	}
	peers, err := flagvalue.ParsePeers(s.Peers.All)
	if err != nil {
		return err
	}
	own, ok := peers[s.Name]
	if !ok {
		return usererr.Usagef("--peers does not contain this member, %s, but only %s",
			s.Name, strings.Join(slices.Sorted(maps.Keys(peers)), ", "))
	}
	if s.Peers.Addr == "" {
		s.Peers.Addr = own
	}
	if s.prod() && s.Cluster.Secret == "" && s.TLS.PeerCert == "" {
		return usererr.Usagef("--env prod with --peers requires a cluster secret: create a file with 'concord secret FILE', " +
			"copy it to all members, and specify it with --secret-file")
	}
	return s.checkAddr("--peer-addr", s.Peers.Addr)
}

func (s *Settings) checkAddr(flag, addr string) error {
	host, port, err := net.SplitHostPort(addr)
	if _, perr := strconv.ParseUint(port, 10, 16); err != nil || perr != nil {
		return usererr.Usagef("invalid value %q for %s: must be HOST:PORT, for example 127.0.0.1:2379", addr, flag)
	}
	encrypted := s.TLS.enabled()
	if flag == "--peer-addr" {
		encrypted = s.TLS.PeerCert != "" || s.Cluster.Secret != ""
	}
	if !s.Insecure && !encrypted && !IsLoopback(host) {
		return usererr.Usagef("%s %s permits connections from the network without TLS: "+
			"use a loopback address, configure certificates, or specify --insecure if the network is trusted", flag, addr)
	}
	return nil
}

// IsLoopback reports whether only this machine can reach host.
func IsLoopback(host string) bool {
	ip := net.ParseIP(host)
	return host == "localhost" || ip != nil && ip.IsLoopback()
}

func (s *Settings) limits() kv.Limits {
	return kv.Limits{KeyBytes: int(s.Requests.MaxKeyBytes), RequestBytes: int64(s.Requests.MaxBytes), Ops: s.Requests.MaxTxnOps}
}

// nodeOptions returns the options for concord.Open.
func (s *Settings) nodeOptions(log *slog.Logger) ([]concord.Option, error) {
	opts := []concord.Option{
		concord.Name(s.Name), concord.Logger(log), concord.Limits(s.limits()),
		concord.Timing(s.Timing.Heartbeat, s.Timing.ElectionTimeout), concord.SlowRequests(s.Log.Slow), concord.ServeConflict(),
	}
	if !s.NoHistory {
		opts = append(opts, concord.EnableHistory())
	}
	opts = append(opts, concord.Heal())
	if s.Peers.Rejoin {
		opts = append(opts, concord.Rejoin())
	}
	if s.Peers.Keep {
		opts = append(opts, concord.KeepData())
	}
	peers, err := s.TLS.peers(log)
	if err != nil {
		return nil, err
	}
	hasOthers := s.Cluster.Name != "" || len(s.Peers.All) > 0
	if hasOthers {
		opts = slices.Concat(opts, peers, s.ClusterOptions())
	} else if s.Cluster.Secret != "" { // concord.Open would refuse the secret, but released command lines must keep working
		log.Warn("the cluster secret has no effect without a cluster name or a list of peers")
	}
	opts = slices.Concat(opts, s.Placement.options(), s.Services.Options())
	if len(s.Peers.All) == 0 {
		return opts, nil
	}
	members, err := flagvalue.ParsePeers(s.Peers.All)
	if err != nil {
		return nil, err
	}
	return append(opts, concord.Peers(s.Peers.Addr, members)), nil
}

// OfflineOptions returns the options for concord.Open that open the data of a single member for
// changes, without listening on any port.
func (s Settings) OfflineOptions() ([]concord.Option, error) {
	s.Cluster, s.Services = Cluster{}, Services{DNSAddr: "off"}
	opts, err := s.nodeOptions(slog.New(slog.DiscardHandler))
	return append(opts, concord.MemoryLimit(0), concord.NoHealthChecks()), err
}
