package discovery

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"net"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/concord-kv/concord/internal/text/textfile"
)

// Timing and limits of seed queries.
const (
	// Interval of seed queries while a process has no cluster or knows no other process.
	seedIntervalWaiting = 2 * time.Second
	// Interval of seed queries while a process belongs to a cluster.
	seedIntervalInCluster = 30 * time.Second
	// queryTimeout is the maximum duration of one query to a seed address or to DNS.
	queryTimeout = 5 * time.Second
	// maxSeedAddrs is the maximum number of seed addresses that are queried in each
	// interval, maxQueries the maximum number of concurrent queries.
	maxSeedAddrs = 256
	maxQueries   = 16
	maxSeedFile  = 64 << 10
	peerService  = "_concord-peer._tcp."
)

type seeds struct {
	cfg      Seeds
	identify func(context.Context, string) (Announcement, error)
	registry *registry
	problems *problems
	changed  chan struct{}
	queried  atomic.Bool // the first round has ended
}

func seedSources(d *Discovery) ([]source, error) {
	cfg := d.cfg.Seeds
	if len(cfg.Addrs) == 0 && len(cfg.DNS) == 0 && cfg.File == "" {
		return nil, nil
	}
	if d.cfg.Identify == nil {
		return nil, errors.New("discovery: Config.Seeds requires Config.Identify")
	}
	for _, addr := range cfg.Addrs {
		if _, _, err := parseSeed(addr); err != nil {
			return nil, err
		}
	}
	for _, name := range cfg.DNS {
		if _, _, err := parseSeed(name); err != nil {
			return nil, err
		}
	}
	if cfg.Resolver == nil {
		cfg.Resolver = net.DefaultResolver
	}
	s := &seeds{cfg: cfg, identify: d.cfg.Identify, registry: d.registry, problems: d.problems, changed: make(chan struct{}, 1)}
	d.registry.onSelfChange = append(d.registry.onSelfChange, func() { signal(s.changed) })
	return []source{s}, nil
}

// SeedsPending reports whether this process is still resolving or contacting its seed addresses for
// the first time.
func (d *Discovery) SeedsPending() bool {
	return slices.ContainsFunc(d.sources, func(from source) bool {
		s, ok := from.(*seeds)
		return ok && !s.queried.Load()
	})
}

// parseSeed splits HOST or HOST:PORT. port is empty if addr has none.
func parseSeed(addr string) (host, port string, err error) {
	host = addr
	switch ip := net.ParseIP(strings.Trim(addr, "[]")); {
	case ip != nil:
		host = ip.String()
	case strings.Contains(addr, ":"):
		if host, port, err = net.SplitHostPort(addr); err != nil {
			return "", "", fmt.Errorf("invalid address %q: must be HOST or HOST:PORT: %w", addr, err)
		}
	}
	switch {
	case !isHost(host) || strings.Contains(host, "/"):
		return "", "", fmt.Errorf("invalid address %q: must be HOST or HOST:PORT", addr)
	case port != "" && !isHostPort(net.JoinHostPort(host, port)):
		return "", "", fmt.Errorf("invalid address %q: the port must be 1 to 65535", addr)
	}
	return host, port, nil
}

func (s *seeds) name() string { return SourceSeeds }

func (s *seeds) run(ctx context.Context) error {
	timer := time.NewTimer(0)
	defer timer.Stop()
	var last time.Time // of the last round
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-s.changed: // the interval may have changed
		case <-timer.C:
			s.runRound(ctx)
			s.queried.Store(true)
			last = time.Now()
		}
		interval := seedIntervalWaiting
		if !s.registry.waitsForCluster() && len(s.registry.listProcesses()) > 0 {
			interval = seedIntervalInCluster
		}
		timer.Reset(time.Until(last.Add(jitter(interval))))
	}
}

func (s *seeds) runRound(ctx context.Context) {
	r := &seedRound{seeds: s, targets: map[string]bool{}, found: map[string]bool{}}
	hosts := slices.Clone(s.cfg.Addrs)
	if s.cfg.File != "" {
		lines, err := readSeedFile(s.cfg.File)
		r.report(ctx, s.cfg.File, err)
		hosts = append(hosts, lines...)
	}
	var wg sync.WaitGroup
	running := make(chan struct{}, maxQueries)
	limited := func(f func()) {
		running <- struct{}{}
		wg.Go(func() {
			defer func() { <-running }()
			f()
		})
	}
	for _, host := range hosts {
		limited(func() { r.reportLookup(ctx, host, r.resolveSeed(ctx, host)) })
	}
	for _, name := range s.cfg.DNS {
		limited(func() { r.reportLookup(ctx, name, r.resolveDNSName(ctx, name)) })
	}
	wg.Wait()
	for _, addr := range slices.Sorted(maps.Keys(r.found)) {
		limited(func() { r.report(ctx, addr, s.query(ctx, addr)) })
	}
	wg.Wait()
	s.problems.retain(s.name(), func(target string) bool { return r.targets[target] })
}

func (s *seeds) query(ctx context.Context, addr string) error {
	ctx, cancel := context.WithTimeout(ctx, queryTimeout)
	defer cancel()
	a, err := s.identify(ctx, addr)
	if err != nil {
		return err
	}
	if a.Cluster != s.registry.cluster {
		if isPrintable(a.Cluster) {
			s.registry.addForeign(ForeignProcess{Cluster: a.Cluster, Reason: OtherCluster, Addr: addr, Source: s.name()}, addr)
		}
		return fmt.Errorf("the process at this seed address belongs to cluster %q, not to %q", a.Cluster, s.registry.cluster)
	}
	a = a.truncate()
	if err := a.validate(); err != nil {
		return err
	}
	s.registry.observe(a, s.name(), addr, 0)
	return nil
}

type seedRound struct {
	*seeds

	mu      sync.Mutex
	targets map[string]bool // all targets that can fail
	found   map[string]bool // as IP:PORT
}

// report records the outcome of querying a seed address, resolving a DNS name, or reading the file
// of seed addresses. A nil err means success.
func (r *seedRound) report(ctx context.Context, target string, err error) {
	if ctx.Err() != nil {
		return // canceled, not failed
	}
	r.mu.Lock()
	r.targets[target] = true
	r.mu.Unlock()
	r.problems.report(r.name(), target, err)
}

// reportLookup logs when the DNS lookup of a seed address starts or stops failing.
func (r *seedRound) reportLookup(ctx context.Context, target string, err error) {
	r.mu.Lock()
	isQueried := r.found[target]
	r.mu.Unlock()
	// Do not report the lookup if target is an IP:PORT that is queried directly. Such a lookup
	// always succeeds, which would make an unreachable address look healthy.
	if !isQueried {
		r.report(ctx, target, err)
	}
}

func (r *seedRound) addAddr(host, port string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if len(r.found) < maxSeedAddrs {
		r.found[net.JoinHostPort(host, port)] = true
	}
}

func (r *seedRound) resolveSeed(ctx context.Context, addr string) error {
	host, port, err := parseSeed(addr)
	if err != nil {
		return err // invalid line of the seed file
	}
	if port == "" {
		port = strconv.Itoa(DefaultPeerPort)
	}
	return r.resolveHost(ctx, host, port)
}

func (r *seedRound) resolveHost(ctx context.Context, host, port string) error {
	if ip := net.ParseIP(host); ip != nil {
		r.addAddr(host, port)
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, queryTimeout)
	defer cancel()
	addrs, err := r.cfg.Resolver.LookupNetIP(ctx, "ip", host)
	for _, addr := range addrs {
		r.addAddr(addr.Unmap().String(), port)
	}
	return err
}

func (r *seedRound) resolveDNSName(ctx context.Context, name string) error {
	host, port, err := parseSeed(name)
	switch {
	case err != nil:
		return err
	case port != "":
		return r.resolveHost(ctx, host, port)
	case strings.HasPrefix(host, "_"):
		return r.resolveSRV(ctx, host)
	}
	// SRV records take precedence over A and AAAA records.
	if err := r.resolveSRV(ctx, peerService+host); err == nil {
		return nil
	}
	return r.resolveHost(ctx, host, strconv.Itoa(DefaultPeerPort))
}

// resolveSRV reads the SRV records of name (RFC 2782) and adds their addresses and ports
// to r.found. It ignores priority and weight, because all processes are queried.
func (r *seedRound) resolveSRV(ctx context.Context, name string) error {
	ctx, cancel := context.WithTimeout(ctx, queryTimeout)
	defer cancel()
	_, records, err := r.cfg.Resolver.LookupSRV(ctx, "", "", name)
	if err != nil {
		return err
	}
	var errs []error
	for _, srv := range records[:min(len(records), maxSeedAddrs)] {
		target := strings.TrimSuffix(srv.Target, ".")
		if target == "" || srv.Port == 0 {
			continue // the record states that the service does not exist
		}
		errs = append(errs, r.resolveHost(ctx, target, strconv.Itoa(int(srv.Port))))
	}
	if slices.Contains(errs, nil) {
		return nil
	}
	return errors.Join(append(errs, fmt.Errorf("no host in the SRV records of %s has an address", name))...)
}

func readSeedFile(path string) (addrs []string, err error) {
	f, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	data, err := io.ReadAll(io.LimitReader(f, maxSeedFile))
	if err != nil {
		return nil, err
	}
	lines := bufio.NewScanner(strings.NewReader(textfile.Decode(data)))
	for lines.Scan() {
		line, _, _ := strings.Cut(lines.Text(), "#")
		line = strings.TrimSpace(line)
		if line != "" && len(addrs) < maxSeedAddrs {
			addrs = append(addrs, line)
		}
	}
	return addrs, lines.Err()
}
