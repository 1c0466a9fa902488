package main

import (
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"fmt"
	"math/big"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"golang.org/x/sys/unix"

	"github.com/concord-kv/concord/client"
	"github.com/concord-kv/concord/internal/cli/bench"
	"github.com/concord-kv/concord/test/harness/cluster"
	"github.com/concord-kv/concord/test/harness/loopback"
)

// servers contains the server processes of one store, and the connections of the clients.
type servers struct {
	name      string
	program   string
	builds    []string   // paths of the program; every restart uses the next build
	args      [][]string // command-line arguments of each member
	processes []*cluster.Process
	endpoints []string
	releases  []func() // end the reservations of the addresses
	tls       *tls.Config
	conns     []*clientv3.Client
	login     login
	// These fields hold the test data and the clients for benchmarks that use Concord's Go client instead of etcd's. The first such
	// benchmark sets them.
	own        *bench.Data
	ownClients []*client.Client
	// telemetry is called to stop collecting the members' traces and metrics. It is nil if the benchmark collects none.
	telemetry func()
}

// start starts the members and connects to them.
func (s *settings) start(ctx context.Context, name string) (*servers, error) {
	builds := strings.Split(s.programs[programOf(name)], ",")
	c := &servers{name: name, program: builds[0], builds: builds}
	if c.program == "" {
		return c, fmt.Errorf("no program is set for store %q", name)
	}
	scheme := "http"
	var cert, key string
	if s.tls || hasSuffix(name, withTLS) {
		scheme = "https"
		// Do not replace the certificate files of an earlier cluster: its servers would load
		// the new certificate, which its clients do not trust.
		dir := filepath.Join(s.dir, name+"-files")
		err := os.Mkdir(dir, 0o700)
		if err == nil {
			cert, key, c.tls, err = certificate(dir)
		}
		if err != nil {
			return c, err
		}
	}
	var clients, peers, etcdPeers, concordPeers []string
	for i := range s.members {
		client, err := c.reserve()
		if err != nil {
			return c, err
		}
		peer, err := c.reserve()
		if err != nil {
			return c, err
		}
		clients, peers = append(clients, client), append(peers, peer)
		etcdPeers = append(etcdPeers, fmt.Sprintf("n%d=http://%s", i, peer))
		concordPeers = append(concordPeers, fmt.Sprintf("n%d=%s", i, peer))
		c.endpoints = append(c.endpoints, scheme+"://"+client)
	}
	for i := range s.members {
		dir, member := filepath.Join(s.dir, fmt.Sprint(name, i)), fmt.Sprint("n", i)
		args := []string{"serve", "--name", member, "--data-dir", dir, "--client-addr", clients[i], "--log-level", "error"}
		certFlag, keyFlag := "--tls-cert", "--tls-key"
		if s.members > 1 {
			args = append(args, "--peers", strings.Join(concordPeers, ","))
		}
		if hasSuffix(name, withoutHistory) {
			args = append(args, "--no-history")
		}
		if programOf(name) == "etcd" {
			args = []string{"--name", member, "--data-dir", dir, "--log-level", "error", "--quota-backend-bytes", "8589934592",
				"--listen-client-urls", c.endpoints[i], "--advertise-client-urls", c.endpoints[i],
				"--listen-peer-urls", "http://" + peers[i], "--initial-advertise-peer-urls", "http://" + peers[i],
				"--initial-cluster", strings.Join(etcdPeers, ",")}
			certFlag, keyFlag = "--cert-file", "--key-file"
		}
		if c.tls != nil {
			args = append(args, certFlag, cert, keyFlag, key)
		}
		c.args = append(c.args, args)
	}
	if hasSuffix(name, withTelemetry) {
		if err := c.observe(); err != nil {
			return c, err
		}
	}
	c.processes = make([]*cluster.Process, s.members)
	for i := range c.processes {
		if err := c.launch(i); err != nil {
			return c, err
		}
	}
	if hasSuffix(name, withUser) || hasSuffix(name, withToken) {
		if err := c.protect(ctx, hasSuffix(name, withToken)); err != nil {
			return c, fmt.Errorf("cannot enable authentication: %w", err)
		}
	}
	return c, c.connect(ctx, slices.Max(s.conns))
}

// withCluster starts a new cluster of the named product, such as etcd or Concord, and calls f. Afterwards, it stops the cluster,
// cancels the context of f, and deletes the data.
func (s *settings) withCluster(ctx context.Context, name string, f func(context.Context, *servers) error) (err error) {
	own := *s
	if own.dir, err = os.MkdirTemp(s.dir, "cluster-"); err != nil {
		return err
	}
	defer os.RemoveAll(own.dir)
	ctx, cancel := context.WithCancel(ctx)
	defer cancel() // after the members have stopped, because etcd logs a warning for each closed stream
	c, err := own.start(ctx, name)
	defer c.stop()
	if err != nil {
		return err
	}
	return f(ctx, c)
}

// startTwin starts a second cluster that runs the same software as the given one. A benchmark can then put extra load on one of the
// two, and compare them. The last argument names this load.
func (s *settings) startTwin(ctx context.Context, of *servers, more string) (*servers, error) {
	return s.start(ctx, of.name+"+"+more)
}

// launch starts or restarts a member.
func (c *servers) launch(i int) (err error) {
	cmd := exec.Command(c.program, c.args[i]...)
	cmd.Stderr = os.Stderr
	// Members of version 0.1.0 reject the environment variables that select a client profile, so remove these variables.
	cmd.Env = slices.DeleteFunc(os.Environ(), func(v string) bool { return strings.HasPrefix(v, "CONCORD_PROFILE") })
	c.processes[i], err = cluster.Start(cmd, "")
	return err
}

// reserve returns an address that is reserved until stop is called.
func (c *servers) reserve() (string, error) {
	addr, release, err := loopback.Reserve()
	if err == nil {
		c.releases = append(c.releases, release)
	}
	return addr, err
}

// restart kills all members, starts them again and waits until they accept writes.
func (c *servers) restart(ctx context.Context) error {
	c.program = c.builds[(slices.Index(c.builds, c.program)+1)%len(c.builds)]
	for _, p := range c.processes {
		p.Kill()
	}
	for i := range c.processes {
		if err := c.launch(i); err != nil {
			return err
		}
	}
	return c.ready(ctx)
}

// leader returns the position of the leader in the list of members, or -1.
func (c *servers) leader(ctx context.Context) int {
	for i, endpoint := range c.endpoints {
		s, err := c.conns[i].Status(ctx, endpoint)
		if err == nil && s.Leader == s.Header.MemberId {
			return i
		}
	}
	return -1
}

// connect opens the connections and waits until the members accept writes. The first
// connection goes to the first member, the second to the second, and so on.
func (c *servers) connect(ctx context.Context, conns int) error {
	for i := range conns {
		client, err := clientv3.New(clientv3.Config{
			Endpoints: []string{c.endpoints[i%len(c.endpoints)]}, TLS: c.tls, DialTimeout: 30 * time.Second,
			MaxCallRecvMsgSize: 1 << 30, Logger: zap.NewNop(), // a logger would print every call that a restart interrupts
			Username: c.login.user, Password: c.login.password, Token: c.login.token,
		})
		if err != nil {
			return err
		}
		c.conns = append(c.conns, client)
	}
	return c.ready(ctx)
}

// ready waits until a put succeeds on every connection.
func (c *servers) ready(ctx context.Context) error {
	for _, client := range c.conns {
		if err := waitForPut(ctx, client); err != nil {
			return err
		}
	}
	return nil
}

func waitForPut(ctx context.Context, client *clientv3.Client) error {
	return cluster.Retry(ctx, time.Minute, func(ctx context.Context) error {
		_, err := client.Put(ctx, "ready", "")
		return err
	})
}

func (c *servers) stop() {
	for _, conn := range c.conns {
		_ = conn.Close() // errors no longer matter after the measurement
	}
	for _, own := range c.ownClients {
		_ = own.Close()
	}
	if c.telemetry != nil {
		c.telemetry()
	}
	for _, p := range c.processes {
		p.Kill()
	}
	for _, release := range c.releases {
		release()
	}
}

// usage is the CPU time and the number of context switches of all members.
type usage struct {
	cpu      time.Duration
	switches int64
}

func (u usage) since(before usage) usage {
	return usage{cpu: u.cpu - before.cpu, switches: u.switches - before.switches}
}

// per divides u by the number of operations. It leaves the rate and the latencies of the result empty.
func (u usage) per(operations float64) result {
	return result{cpu: u.cpu.Seconds() * 1e6 / operations, switches: float64(u.switches) / operations}
}

func (c *servers) usage() (u usage, err error) {
	for _, p := range c.processes {
		switches, err := p.ContextSwitches()
		if err != nil {
			return usage{}, err
		}
		u.switches += switches
	}
	u.cpu, err = c.cpu()
	return u, err
}

// cpu returns the CPU time that all members have used.
func (c *servers) cpu() (total time.Duration, err error) {
	each, err := c.memberCPU()
	for _, used := range each {
		total += used
	}
	return total, err
}

// memberCPU returns the CPU time that each member has used.
func (c *servers) memberCPU() (each []time.Duration, err error) {
	for _, p := range c.processes {
		select {
		case <-p.Ended:
			each = append(each, p.Cmd.ProcessState.UserTime()+p.Cmd.ProcessState.SystemTime())
			continue
		default:
		}
		// Linux derives the ID of a process's clock from the process ID and a clock type. Type 2 is
		// the CPU time: see clock_getcpuclockid(3). This clock is more precise than /proc, which
		// counts in hundredths of a second.
		const scheduled = 2
		var taken unix.Timespec
		if err := unix.ClockGettime(int32(^p.Cmd.Process.Pid<<3|scheduled), &taken); err != nil {
			return nil, fmt.Errorf("CPU time of process %d: %w", p.Cmd.Process.Pid, err)
		}
		each = append(each, time.Duration(taken.Nano()))
	}
	return each, nil
}

// memory returns the sum of a field of /proc/PID/status over all members, in MiB. The
// field is VmRSS or VmHWM, for example.
func (c *servers) memory(field string) (total float64, err error) {
	for _, p := range c.processes {
		bytes, err := p.Memory(field)
		if err != nil {
			return 0, err
		}
		total += float64(bytes) / (1 << 20)
	}
	return total, nil
}

// resetPeakMemory resets VmHWM, the peak resident memory, to the current resident memory.
func (c *servers) resetPeakMemory() error {
	for _, p := range c.processes {
		if err := p.ResetPeakMemory(); err != nil {
			return err
		}
	}
	return nil
}

// certificate writes a self-signed certificate for loopback. It returns the file names
// and the TLS configuration of a client that trusts the certificate.
func certificate(dir string) (certFile, keyFile string, _ *tls.Config, err error) {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return "", "", nil, err
	}
	template := &x509.Certificate{
		SerialNumber: big.NewInt(1), Subject: pkix.Name{CommonName: "bench"},
		NotBefore: time.Now().Add(-time.Hour), NotAfter: time.Now().Add(24 * time.Hour),
		IPAddresses: []net.IP{net.IPv4(127, 0, 0, 1)}, IsCA: true, BasicConstraintsValid: true,
		KeyUsage: x509.KeyUsageDigitalSignature | x509.KeyUsageCertSign,
	}
	der, err := x509.CreateCertificate(rand.Reader, template, template, &key.PublicKey, key)
	if err != nil {
		return "", "", nil, err
	}
	keyDER, err := x509.MarshalPKCS8PrivateKey(key)
	if err != nil {
		return "", "", nil, err
	}
	certFile, keyFile = filepath.Join(dir, "cert.pem"), filepath.Join(dir, "key.pem")
	certPEM := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der})
	if err := os.WriteFile(certFile, certPEM, 0o600); err != nil {
		return "", "", nil, err
	}
	if err := os.WriteFile(keyFile, pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: keyDER}), 0o600); err != nil {
		return "", "", nil, err
	}
	pool := x509.NewCertPool()
	pool.AppendCertsFromPEM(certPEM)
	return certFile, keyFile, &tls.Config{RootCAs: pool, MinVersion: tls.VersionTLS12}, nil
}
