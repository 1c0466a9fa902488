package crowds

import (
	"context"
	"flag"
	"fmt"
	"net/http"
	"os/exec"
	"regexp"
	"runtime"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/concord-kv/concord/test/harness/cluster"
	"github.com/concord-kv/concord/test/harness/need"
)

var (
	program = flag.String("program", "", "the concord program; by default, the test builds it")
	etcd    = flag.String("etcd", "", "the etcd program; if it is set, the tests also print its figures")
	full    = flag.Bool("full", false, "send one crowd for each protocol, and let an overload last longer")
)

const memoryLimit = 256 << 20

// A product is the program under test, or the one that it is compared with.
type product struct {
	name, program string
	memory        int64 // the limit of a member
}

func (p product) isEtcd() bool { return p.name == "etcd" }

func products(t *testing.T) []product {
	need.Long(t)
	need.That(t, runtime.GOOS == "linux", "Linux")
	all := []product{{"concord", *program, memoryLimit}}
	if *program == "" {
		all[0].program = cluster.ConcordFor(t)
	}
	if *etcd != "" {
		all = append(all, product{"etcd", *etcd, memoryLimit})
	}
	return all
}

// server is a running cluster. All clients use its first member.
type server struct {
	product
	*cluster.Cluster
	t       *testing.T
	dnsAddr string  // set by registerService
	token   string  // of all clients; empty without authentication
	admin   *client // prepares the data
}

// start starts a cluster. cores is the value of GOMAXPROCS, or 0 for that of the machine.
func (p product) start(t *testing.T, size, cores int) *server {
	home := t.TempDir()
	s := &server{product: p, t: t, Cluster: cluster.NewFor(t, cluster.Config{Program: p.program, Size: size})}
	for _, m := range s.Members {
		m.Args = append(m.Args, "--memory-limit", fmt.Sprint(p.memory), "--dns-addr", "127.0.0.1:0")
		if p.isEtcd() {
			m.Args = s.EtcdArgs(m, "http", "http")
		}
		m.BeforeStart = func(cmd *exec.Cmd) {
			cmd.Env = []string{"HOME=" + home, "CONCORD_PROFILE_DIR=" + home, fmt.Sprint("GOMAXPROCS=", cores)}
		}
	}
	s.must(s.Launch())
	s.admin = s.newClient(nil)
	cluster.Until(t, "the first write", func(ctx context.Context) error {
		_, err := s.admin.kv().Put(ctx, &pb.PutRequest{Key: []byte("ready")})
		return err
	})
	return s
}

func (s *server) must(err error) {
	s.t.Helper()
	if err != nil {
		s.t.Fatal(err)
	}
}

// fault fails the test of Concord. The faults of etcd are only figures.
func (s *server) fault(format string, args ...any) {
	s.t.Helper()
	if s.isEtcd() {
		s.t.Logf(format, args...)
	} else {
		s.t.Errorf(format, args...)
	}
}

// checkMemory returns the highest resident memory of the first member so far, in MiB.
func (s *server) checkMemory() int64 {
	peak, err := s.Members[0].Memory("VmHWM")
	s.must(err)
	machineMemory := s.memory * 4 / 3 // what the manual requires for this limit
	if peak > machineMemory && !s.isEtcd() {
		s.t.Errorf("the member has used %d MiB; its limit is %d MiB", peak>>20, s.memory>>20)
	}
	return peak >> 20
}

// fill writes n keys with the prefix and the value.
func (s *server) fill(prefix string, n int, value []byte) {
	const batch = 128 // etcd's limit for a transaction
	for first := 0; first < n; first += batch {
		txn := new(pb.TxnRequest)
		for i := first; i < min(first+batch, n); i++ {
			txn.Success = append(txn.Success, putOp(fmt.Sprint(prefix, i), value))
		}
		_, err := s.admin.kv().Txn(s.t.Context(), txn)
		s.must(err)
	}
}

const user, password = "root", "a password for all clients"

// requireLogin turns on authentication, and gives all later clients one token.
func (s *server) requireLogin() {
	ctx := s.t.Context()
	_ = s.admin.post(ctx, "/v3/auth/role/add", object{"name": "root"}, 0) // the role may exist
	s.addRoot(user)
	s.must(s.admin.post(ctx, "/v3/auth/enable", object{}, 0))
	s.token = s.logIn(user)
	s.admin = s.newClient(nil)
}

// addRoot adds a user with the role root.
func (s *server) addRoot(name string) {
	s.must(s.admin.post(s.t.Context(), "/v3/auth/user/add", object{"name": name, "password": password}, 0))
	s.must(s.admin.post(s.t.Context(), "/v3/auth/user/grant", object{"user": name, "role": "root"}, 0))
}

func (s *server) logIn(name string) (token string) {
	login, err := pb.NewAuthClient(s.admin.grpc()).Authenticate(s.t.Context(), &pb.AuthenticateRequest{Name: name, Password: password})
	s.must(err)
	return login.Token
}

// registerService registers instances of the service web, and waits until DNS has them.
func (s *server) registerService(instances int) {
	for i := range instances {
		instance := encode(object{"address": fmt.Sprintf("10.0.%d.%d", i/250, i%250+1), "port": 80})
		s.must(s.admin.request(s.t.Context(), http.MethodPut, fmt.Sprintf("/v1/services/web/i%d?ttl=1h", i), instance, 0))
	}
	var err error
	s.dnsAddr, err = s.Members[0].WaitFor(regexp.MustCompile(`DNS.* address=([0-9.:]+)`))
	s.must(err)
	cluster.Until(s.t, "all instances in DNS", func(ctx context.Context) error { return lookUpOverTCP(instances).send(ctx, s.admin) })
}
