package discovery

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/concord-kv/concord/internal/text/textfile"
)

// Timing and limits of seed queries.
const (
	// Interval of seed queries while a process has no cluster or knows no other process.
	seedIntervalWaiting = 2 * time.Second
	// Interval of seed queries while a process belongs to a cluster.
	seedIntervalInCluster = 30 * time.Second
	defaultQueryTimeout   = 5 * time.Second
	// lookupTimeout only guards against a resolver that hangs. With a dead name server, a lookup
	// takes 5 s for each search domain, so a short limit would abort every attempt.
	lookupTimeout = time.Minute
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
	queries  chan struct{} // a semaphore, see maxQueries

	mu     sync.Mutex
	states map[seed]*seedState
}

// seed is an entry of [Seeds.Addrs], [Seeds.DNS] or the seed file.
type seed struct {
	name  string
	isDNS bool // an entry of Seeds.DNS
}

type seedState struct {
	busy  bool     // an attempt is running
	tried bool     // an attempt has ended
	addrs []string // the result of the last lookup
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
	cfg.Timeout = cmp.Or(cfg.Timeout, defaultQueryTimeout)
	s := &seeds{
		cfg: cfg, identify: d.cfg.Identify, registry: d.registry, problems: d.problems,
		changed: make(chan struct{}, 1), queries: make(chan struct{}, maxQueries),
	}
	s.refresh()
	d.registry.onSelfChange = append(d.registry.onSelfChange, func() { signal(s.changed) })
	return []source{s}, nil
}

// UntriedSeeds returns the seeds that this process is still resolving or querying for the first
// time, in sorted order. A seed whose lookup or query has failed counts as tried.
func (d *Discovery) UntriedSeeds() []string {
	for _, from := range d.sources {
		if s, ok := from.(*seeds); ok {
			return s.untried()
		}
	}
	return nil
}

func (s *seeds) untried() (names []string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for seed, state := range s.states {
		if !state.tried {
			names = append(names, seed.name)
		}
	}
	slices.Sort(names)
	return names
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
	var attempts sync.WaitGroup
	defer attempts.Wait()
	timer := time.NewTimer(0)
	defer timer.Stop()
	var last time.Time // of the last round
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-s.changed: // the interval may have changed
		case <-timer.C:
			s.refresh()
			s.startRound(ctx, &attempts)
			last = time.Now()
		}
		interval := seedIntervalWaiting
		if !s.registry.waitsForCluster() && len(s.registry.listProcesses()) > 0 {
			interval = seedIntervalInCluster
		}
		timer.Reset(time.Until(last.Add(jitter(interval))))
	}
}

// refresh reads the seed file, updates s.states, and forgets the problems of former seeds.
func (s *seeds) refresh() {
	hosts := s.cfg.Addrs
	if s.cfg.File != "" {
		lines, err := readSeedFile(s.cfg.File)
		s.problems.report(s.name(), s.cfg.File, err)
		hosts = slices.Concat(hosts, lines)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	states := map[seed]*seedState{}
	targets := map[string]bool{s.cfg.File: true}
	keep := func(entry seed) {
		states[entry] = cmp.Or(s.states[entry], new(seedState))
		targets[entry.name] = true
		for _, addr := range states[entry].addrs {
			targets[addr] = true
		}
	}
	for _, host := range hosts {
		keep(seed{name: host})
	}
	for _, name := range s.cfg.DNS {
		keep(seed{name: name, isDNS: true})
	}
	s.states = states
	s.problems.retain(s.name(), func(target string) bool { return targets[target] })
}

// startRound starts an attempt for each seed, unless its previous attempt is still running. A slow
// seed is thus not aborted, and does not delay the others.
func (s *seeds) startRound(ctx context.Context, attempts *sync.WaitGroup) {
	round := &seedRound{queried: map[string]bool{}}
	s.mu.Lock()
	defer s.mu.Unlock()
	for entry, state := range s.states {
		if !state.busy {
			state.busy = true
			attempts.Go(func() { s.attempt(ctx, round, entry, state) })
		}
	}
}

// attempt resolves a seed, and queries its addresses.
func (s *seeds) attempt(ctx context.Context, round *seedRound, entry seed, state *seedState) {
	addrs, err := s.resolve(ctx, entry)
	// The lookup of an IP:PORT always succeeds, which would make an unreachable address look
	// healthy.
	if !slices.Contains(addrs, entry.name) {
		s.report(ctx, entry.name, err)
	}
	s.mu.Lock()
	state.addrs = addrs
	s.mu.Unlock()

	var queries sync.WaitGroup
	for _, addr := range addrs {
		if round.add(addr) {
			queries.Go(func() { s.report(ctx, addr, s.query(ctx, addr)) })
		}
	}
	queries.Wait()

	s.mu.Lock()
	defer s.mu.Unlock()
	state.busy = false
	state.tried = true
}

func (s *seeds) query(ctx context.Context, addr string) error {
	s.queries <- struct{}{}
	defer func() { <-s.queries }()
	ctx, cancel := context.WithTimeout(ctx, s.cfg.Timeout)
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

// seedRound contains the addresses that one round has queried, as IP:PORT.
type seedRound struct {
	mu      sync.Mutex
	queried map[string]bool
}

// add records addr, and reports whether the caller must query it.
func (r *seedRound) add(addr string) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.queried[addr] || len(r.queried) >= maxSeedAddrs {
		return false
	}
	r.queried[addr] = true
	return true
}

// report records the outcome of querying a seed address or resolving a name. A nil err means
// success.
func (s *seeds) report(ctx context.Context, target string, err error) {
	if ctx.Err() == nil { // otherwise canceled, not failed
		s.problems.report(s.name(), target, err)
	}
}

// resolve returns the addresses of a seed, as IP:PORT.
func (s *seeds) resolve(ctx context.Context, entry seed) ([]string, error) {
	host, port, err := parseSeed(entry.name)
	if err != nil {
		return nil, err // invalid line of the seed file
	}
	ctx, cancel := context.WithTimeout(ctx, lookupTimeout)
	defer cancel()
	if entry.isDNS && port == "" {
		if strings.HasPrefix(host, "_") {
			return s.resolveSRV(ctx, host)
		}
		// SRV records take precedence over A and AAAA records.
		if addrs, err := s.resolveSRV(ctx, peerService+host); err == nil {
			return addrs, nil
		}
	}
	return s.resolveHost(ctx, host, cmp.Or(port, strconv.Itoa(DefaultPeerPort)))
}

func (s *seeds) resolveHost(ctx context.Context, host, port string) (addrs []string, err error) {
	if net.ParseIP(host) != nil {
		return []string{net.JoinHostPort(host, port)}, nil
	}
	ips, err := s.cfg.Resolver.LookupNetIP(ctx, "ip", host)
	for _, ip := range ips {
		addrs = append(addrs, net.JoinHostPort(ip.Unmap().String(), port))
	}
	return addrs, err
}

// resolveSRV returns the addresses in the SRV records of name (RFC 2782). It ignores priority and
// weight, because all processes are queried.
func (s *seeds) resolveSRV(ctx context.Context, name string) (addrs []string, err error) {
	_, records, err := s.cfg.Resolver.LookupSRV(ctx, "", "", name)
	if err != nil {
		return nil, err
	}
	var errs []error
	for _, srv := range records[:min(len(records), maxSeedAddrs)] {
		target := strings.TrimSuffix(srv.Target, ".")
		if target == "" || srv.Port == 0 {
			continue // the record states that the service does not exist
		}
		found, err := s.resolveHost(ctx, target, strconv.Itoa(int(srv.Port)))
		addrs = append(addrs, found...)
		errs = append(errs, err)
	}
	if len(addrs) > 0 {
		return addrs, nil
	}
	return nil, errors.Join(append(errs, fmt.Errorf("no host in the SRV records of %s has an address", name))...)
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
