package process

import (
	"io/fs"
	"os"
	"strconv"
	"strings"
	"time"

	"github.com/concord-kv/concord"
	"github.com/concord-kv/concord/internal/input/flagvalue"
	"github.com/concord-kv/concord/internal/input/usererr"
	"github.com/concord-kv/concord/internal/sys/resources"
	"github.com/concord-kv/concord/server"
)

// Limits limits the resources of a member, in total and per caller. A caller is a user or an
// access token. Requests without authentication are counted per client address.
type Limits struct {
	Memory      string        `set:"memory-limit" usage:"memory limit of this member, as a share of the memory of its cgroup or machine (75%) or in bytes (4GiB); at 87.5% of the limit, writes that increase the state are rejected; off disables the limit"`
	Rate        string        `set:"rate-limit" usage:"requests per second of one user, access token or client address; with a burst limit after a slash, for example 1000/5000 (default: no limit)"`
	Connections int           `set:"max-connections" usage:"maximum number of client connections (default 20000)"`
	PerAddress  int           `set:"max-connections-per-address" usage:"maximum number of connections from one client address (default: three quarters of --max-connections)"`
	Streams     int           `set:"max-streams" usage:"maximum number of streams of one user, access token or client address (default 100000)"`
	Watches     int           `set:"max-watches" usage:"maximum number of watches of one user, access token or client address (default 1000000)"`
	SlowReader  time.Duration `set:"slow-reader-timeout" usage:"time after which a stream is closed if the client does not read its data (default 1m)"`
	Dismissal   time.Duration `set:"move-clients-within" usage:"maximum time in which a stopping member moves its clients to other members; the service manager must wait longer for the stop (default 7s)"`

	memory int64 // Memory in bytes; 0 means no limit
	rate   float64
	burst  int
}

const (
	minMemoryLimit = 64 << 20
	// DefaultMemoryLimit is the default of --memory-limit.
	DefaultMemoryLimit = "75%"
)

// Check validates the settings. It also computes the memory limit (l.memory) and the rate limit
// (l.rate and l.burst) from them.
func (l *Limits) Check() error {
	for flag, n := range map[string]int{
		"--max-connections": l.Connections, "--max-connections-per-address": l.PerAddress,
		"--max-streams": l.Streams, "--max-watches": l.Watches,
	} {
		if n < 0 {
			return usererr.Usagef("invalid value %d for %s: must be positive", n, flag)
		}
	}
	if l.SlowReader != 0 && l.SlowReader < time.Second {
		return usererr.Usagef("invalid value %v for --slow-reader-timeout: must be at least 1s", l.SlowReader)
	}
	if l.Dismissal != 0 && l.Dismissal < time.Second {
		return usererr.Usagef("invalid value %v for --move-clients-within: must be at least 1s", l.Dismissal)
	}
	if err := l.checkRate(); err != nil {
		return err
	}
	return l.checkMemory(os.DirFS("/"))
}

// checkRate parses the rate limit, which is RATE or RATE/BURST, and sets the fields rate and burst.
func (l *Limits) checkRate() error {
	l.rate, l.burst = 0, 0
	if l.Rate == "" || l.Rate == "0" || l.Rate == "off" {
		return nil
	}
	perSecond, burstText, hasBurst := strings.Cut(l.Rate, "/")
	rate, err := strconv.ParseFloat(perSecond, 64)
	burst := max(1, int(rate))
	if hasBurst && err == nil {
		burst, err = strconv.Atoi(burstText)
	}
	if err != nil || !(rate > 0 && rate <= 1e9) || burst < 1 || burst > 1e9 {
		return usererr.Usagef("invalid value %q for --rate-limit: must be requests per second, for example 1000, "+
			"with an optional burst limit, for example 1000/5000, or off", l.Rate)
	}
	l.rate, l.burst = rate, burst
	return nil
}

// checkMemory converts the value of --memory-limit to bytes, and stores it in l.memory. For a
// percentage, it reads the amount of available memory from the given root file system.
func (l *Limits) checkMemory(root fs.FS) error {
	l.memory = 0
	if l.Memory == "off" || l.Memory == "0" || l.Memory == "" {
		return nil
	}
	if share, ok := strings.CutSuffix(l.Memory, "%"); ok {
		percent, err := strconv.ParseFloat(share, 64)
		if err != nil || !(percent > 0 && percent <= 100) {
			return usererr.Usagef("invalid value %q for --memory-limit: must be more than 0%% and at most 100%%", l.Memory)
		}
		if available := AvailableMemory(root); available > 0 {
			l.memory = max(int64(float64(available)*percent/100), minMemoryLimit)
		}
		return nil
	}
	var bytes flagvalue.ByteSize
	if err := bytes.Set(l.Memory); err != nil {
		return usererr.Usagef("invalid value %q for --memory-limit: must be a share or a number of bytes, for example 75%% or 4GiB, or off",
			l.Memory)
	}
	if bytes < minMemoryLimit {
		return usererr.Usagef("invalid value %s for --memory-limit: must be at least %s, or off", bytes, flagvalue.ByteSize(minMemoryLimit))
	}
	l.memory = int64(bytes)
	return nil
}

// Options returns the options for concord.Open.
func (l *Limits) Options() []concord.Option {
	return []concord.Option{concord.MemoryLimit(l.memory)}
}

// Apply sets the limits of the server.
func (l *Limits) Apply(cfg *server.Config) {
	cfg.Connections = l.Connections
	cfg.Dismissal = l.Dismissal
	cfg.Clients = server.ClientLimits{
		Rate: l.rate, Burst: l.burst, Streams: l.Streams, Watches: l.Watches,
		Connections: l.PerAddress, SlowReader: l.SlowReader,
	}
	if l.memory > 0 {
		cfg.Clients.InFlightBytes = resources.Budget(l.memory).LargeRequests()
	}
}
