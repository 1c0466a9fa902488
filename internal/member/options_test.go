package member

import (
	"context"
	"crypto/tls"
	"log/slog"
	"net"
	"time"

	"github.com/concord-kv/concord/internal/replica"
	"github.com/concord-kv/concord/internal/storage/vfs"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/observe"
)

// Option and ClusterOption set fields of a Config. The functions that return them have the names of
// the options in package concord, which this package cannot import.
type (
	Option        func(*Config)
	ClusterOption func(*ClusterConfig)
)

// openWith opens a member with options, as concord.Open does.
func openWith(ctx context.Context, dir string, opts ...Option) (*Node, error) {
	cfg := Config{Dir: dir}
	for _, opt := range opts {
		opt(&cfg)
	}
	return Open(ctx, cfg)
}

// discover searches for other processes with options, as concord.Discover does.
func discover(ctx context.Context, d time.Duration, opts ...Option) (DiscoveryResult, error) {
	var cfg Config
	for _, opt := range opts {
		opt(&cfg)
	}
	return Discover(ctx, d, cfg)
}

func ClusterToken(token string) Option { return func(c *Config) { c.Token = token } }

func OperatorManaged() Option { return func(c *Config) { c.OperatorManaged = true } }

func JoinExisting() Option {
	return func(c *Config) { c.OperatorManaged, c.JoinExisting = true, true }
}

func AutoCompaction(how Compaction) Option {
	return func(c *Config) { c.Compaction = &how }
}

func Cluster(name string, opts ...ClusterOption) Option {
	return func(c *Config) {
		c.SetClusterName(name)
		for _, opt := range opts {
			opt(&c.Cluster)
		}
	}
}

func Secret(s string) Option { return func(c *Config) { c.Cluster.Secret = s } }

func Size(n int) ClusterOption { return func(g *ClusterConfig) { g.Size = n } }

func Join(addrs ...string) ClusterOption {
	return func(g *ClusterConfig) { g.SeedAddrs = append(g.SeedAddrs, addrs...) }
}

func Listen(addr string, advertise ...string) ClusterOption {
	return func(g *ClusterConfig) { g.Listen, g.Advertise = addr, advertise }
}

func Gossip(addr string) ClusterOption { return func(g *ClusterConfig) { g.Gossip = addr } }

func NoMulticast() ClusterOption { return func(g *ClusterConfig) { g.NoMulticast = true } }

func MemoryLimit(bytes int64) Option { return func(c *Config) { c.MemoryLimit = bytes } }

func Observe(o observe.Observer) Option {
	return func(c *Config) { c.Observers = append(c.Observers, o) }
}

func SlowRequests(d time.Duration) Option { return func(c *Config) { c.SlowRequests = d } }

func Name(name string) Option { return func(c *Config) { c.Name = name } }

func Peers(own string, all map[string]string) Option {
	return func(c *Config) { c.PeerAddr, c.Peers = own, all }
}

func PeerListener(l net.Listener) Option { return func(c *Config) { c.PeerListener = l } }

func Timing(heartbeat, election time.Duration) Option {
	return func(c *Config) { c.Heartbeat, c.ElectionTimeout = heartbeat, election }
}

func Limits(l kv.Limits) Option { return func(c *Config) { c.Limits = l } }

func SnapshotEvery(bytes int64) Option { return func(c *Config) { c.SnapshotBytes = bytes } }

func Rejoin() Option { return func(c *Config) { c.Rejoin = true } }

func Logger(l *slog.Logger) Option { return func(c *Config) { c.Logger = l } }

// withFS replaces the file system of a member.
func withFS(fs vfs.FS) Option { return func(c *Config) { c.Hooks.Files = fs } }

// withSmallLogFiles makes a start faster. By default, a member fills megabytes of its log with
// zeros, and reads them again.
func withSmallLogFiles(c *Config) { c.Hooks.SegmentSize = 256 << 10 }

// withDefaultLogFiles reverts withSmallLogFiles.
func withDefaultLogFiles(c *Config) { c.Hooks.SegmentSize = 0 }

// withLevel sets the cluster level that a member supports.
func withLevel(level uint32) Option { return func(c *Config) { c.Hooks.Level = level } }

// withMachine replaces the state machine of a member by the result of wrap.
func withMachine(wrap func(replica.Machine) replica.Machine) Option {
	return func(c *Config) { c.Hooks.WrapMachine = wrap }
}

func PeerTLS(server *tls.Config, client func() *tls.Config) Option {
	return func(c *Config) { c.PeerTLS = TLSConfig{Server: server, Client: client} }
}

func SecretFile(path string) Option { return func(c *Config) { c.Cluster.SecretFile = path } }
