package proxies

import (
	"context"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"

	"github.com/concord-kv/concord/test/harness/cluster"
)

// memberHosts are the addresses in the files of the proxies. The last member fails.
var memberHosts = []string{"10.0.0.1", "10.0.0.2", "10.0.0.3"}

const leaseTTL = 30 * time.Second

// TestFailedMember runs etcdctl behind the recommended file of each proxy.
func TestFailedMember(t *testing.T) {
	s := prepareSite(t, "libnginx-mod-stream", "etcd-client")
	var running sync.WaitGroup // the cases mostly wait, so all run at once
	defer running.Wait()
	for name, fail := range map[string]func(*network){"stop": (*network).stop, "kill": (*network).kill, "silence": (*network).silence} {
		running.Go(func() {
			t.Run(name, func(t *testing.T) {
				n := s.startNetwork(t, name)
				n.startProxy("haproxy", "127.0.0.1:8001", "127.0.0.1:8001,unix@SOCKET")
				n.startProxy("nginx-tcp", "127.0.0.1:8002", "127.0.0.1:8002; listen unix:SOCKET")
				fail(n)
				time.Sleep(leaseTTL + 5*time.Second) // a lease without renewals has expired by now
				n.checkClients()
			})
		})
	}
}

// network is a network namespace with three members, proxies and their clients.
type network struct {
	*site
	t         *testing.T
	namespace cluster.Namespace
	failing   *cluster.Process
	sockets   map[string]string // by proxy; they lead out of the namespace
	clients   []etcdClient
}

// etcdClient is an etcdctl that renews a lease, or watches a key if lease is empty.
type etcdClient struct {
	*cluster.Process
	proxy, lease string
}

func (n *network) inside(cmd *exec.Cmd) *exec.Cmd {
	wrapped := n.namespace.Command(cmd.Path, cmd.Args[1:]...)
	wrapped.Env = cmd.Env
	return wrapped
}

func (n *network) start(cmd *exec.Cmd) *cluster.Process {
	p := cluster.StartFor(n.t, n.inside(cmd))
	n.t.Cleanup(p.Kill)
	return p
}

func (n *network) etcdctl(addr string, args ...string) *exec.Cmd {
	args = append([]string{"--cacert", n.keys + "/ca.pem", "--endpoints", "https://" + addr}, args...)
	cmd := exec.Command(filepath.Join(n.dir, "usr/bin/etcdctl"), args...)
	cmd.Env = []string{"HOME=" + n.dir}
	return cmd
}

// run repeats a command of etcdctl until it succeeds, and returns its output.
func (n *network) run(addr string, args ...string) (out string) {
	cluster.Until(n.t, "etcdctl "+args[0], func(context.Context) error {
		text, err := n.inside(n.etcdctl(addr, args...)).CombinedOutput()
		if err != nil {
			return fmt.Errorf("%w: %s", err, text)
		}
		out = string(text)
		return nil
	})
	return out
}

// direct replaces the address of the first member, because its certificate contains this one.
const direct = "127.0.0.1:2379"

func (s *site) startNetwork(t *testing.T, name string) *network {
	namespace, err := cluster.NewNamespace(name)
	must(t, err)
	t.Cleanup(func() { must(t, namespace.Delete()) })
	n := &network{site: s, t: t, namespace: namespace, sockets: map[string]string{}}
	for i, host := range memberHosts {
		must(t, namespace.IP("addr add "+host+"/32 dev lo"))
		addr := host + ":2379"
		if i == 0 {
			addr = direct
		}
		n.failing = n.start(s.concord("serve", "--name", fmt.Sprint("n", i), "--data-dir", t.TempDir(), "--dns-addr", "off",
			"--client-addr", addr, "--peer-addr", fmt.Sprint("127.0.0.1:238", i), "--tls-authority", s.keys,
			"--peers", "n0=127.0.0.1:2380,n1=127.0.0.1:2381,n2=127.0.0.1:2382"))
	}
	n.run(direct, "put", "k", "before")
	_, err = n.failing.WaitFor(regexp.MustCompile(`( serves clients at )`))
	must(t, err)
	return n
}

// startProxy starts a proxy and its clients. It takes the members in turn, so each gets a watch and
// a lease.
func (n *network) startProxy(name, addr, listen string) {
	dir, err := os.MkdirTemp("", "proxy") // the path of a socket must be short
	must(n.t, err)
	n.t.Cleanup(func() { must(n.t, os.RemoveAll(dir)) })
	n.sockets[name] = filepath.Join(dir, "socket")
	listen = strings.Replace(listen, "SOCKET", n.sockets[name], 1)
	n.start(n.proxyCommand(n.t, name, "0.0.0.0:2379", listen, memberHosts[0]+":2379", direct))
	n.run(addr, "get", "k")
	add := func(lease, ready string, args ...string) {
		c := etcdClient{n.start(n.etcdctl(addr, args...)), name, lease}
		_, err := c.WaitFor(regexp.MustCompile("(" + ready + ")"))
		must(n.t, err)
		n.clients = append(n.clients, c)
	}
	for range memberHosts {
		add("", "before", "watch", "--rev", "1", "k")
	}
	for range memberHosts {
		lease := strings.Fields(n.run(direct, "lease", "grant", fmt.Sprint(leaseTTL.Seconds())))[1]
		add(lease, "keepalived", "lease", "keep-alive", lease)
	}
}

func (n *network) kill() { n.failing.Kill() }

// silence is a loss of power: the machine sends nothing any more, not even a reset.
func (n *network) silence() {
	host := memberHosts[len(memberHosts)-1]
	must(n.t, n.namespace.IP("addr del "+host+"/32 dev lo"))
	must(n.t, n.namespace.IP("route add "+host+"/32 dev lo")) // the system drops these packets
	n.failing.Kill()
}

// stop stops the member cleanly, while clients write without repeating a request.
func (n *network) stop() {
	writing, stopWriting := context.WithCancel(n.t.Context())
	var writers sync.WaitGroup
	for proxy, socket := range n.sockets {
		for range memberHosts {
			keys := n.connect(socket)
			writers.Go(func() {
				for cluster.Pause(writing, 10*time.Millisecond) == nil {
					if _, err := keys.Put(n.t.Context(), &pb.PutRequest{Key: []byte("written")}); err != nil {
						n.t.Errorf("a put behind %s: %v", proxy, err)
					}
				}
			})
		}
	}
	if err := n.failing.Terminate(); err != nil {
		n.t.Error(err)
	}
	time.Sleep(7 * time.Second) // until HAProxy has marked the member as down
	stopWriting()
	writers.Wait()
}

func (n *network) connect(socket string) pb.KVClient {
	dial := func(ctx context.Context, _ string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, "unix", socket)
	}
	conn, err := grpc.NewClient("passthrough:///127.0.0.1",
		grpc.WithTransportCredentials(credentials.NewTLS(n.trust)), grpc.WithContextDialer(dial))
	must(n.t, err)
	n.t.Cleanup(func() { _ = conn.Close() })
	keys := pb.NewKVClient(conn)
	_, err = keys.Range(n.t.Context(), &pb.RangeRequest{Key: []byte("k")})
	must(n.t, err)
	return keys
}

func (n *network) checkClients() {
	n.run(direct, "put", "k", "after")
	for _, c := range n.clients {
		if c.lease != "" {
			if out := n.run(direct, "lease", "timetolive", c.lease); strings.Contains(out, "expired") {
				n.t.Errorf("behind %s, %s%s", c.proxy, out, c.Output())
			}
			continue
		}
		err := cluster.Retry(n.t.Context(), 10*time.Second, func(context.Context) error {
			if !strings.Contains(c.Output(), "after") {
				return fmt.Errorf("its output is %q", c.Output())
			}
			return nil
		})
		if err != nil {
			n.t.Errorf("a watch behind %s has missed a put: %v", c.proxy, err)
		}
	}
}
