//go:build netns

package kubernetes

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"

	"github.com/concord-kv/concord/test/harness/cluster"
)

var (
	program = flag.String("binary", "", "absolute path of a concord program without cgo (default: build it from the source)")
	long    = flag.Bool("long", false, "add rounds of random failures, and cache DNS answers for 30 s")
	seed    = flag.Uint64("seed", 1, "seed of the addresses and the failures")
)

// timeout limits each wait for a cluster.
const timeout = 3 * time.Minute

// TestMain runs the tests in new namespaces. The tests then have no connection to the network of the
// machine, and their processes and mounts end with them.
func TestMain(m *testing.M) {
	flag.Parse()
	if os.Getpid() == 1 {
		os.Exit(m.Run())
	}
	if err := runInNamespaces(); err != nil {
		fmt.Fprintln(os.Stderr, "tests in namespaces, which need root and iproute2:", err)
		os.Exit(1)
	}
}

func runInNamespaces() error {
	dir, err := os.MkdirTemp("", "concord-kubernetes-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)
	if *program == "" {
		*program = filepath.Join(dir, "concord")
		// These flags are those of 'make packages', so both builds share the cache.
		build := exec.Command("go", "build", "-trimpath", "-o", *program, "./cmd/concord")
		build.Dir, build.Env, build.Stderr = repository, append(os.Environ(), "CGO_ENABLED=0"), os.Stderr
		if err := build.Run(); err != nil {
			return err
		}
	}
	const setup = `umask 022; mkdir -p /run/netns; mount -t tmpfs tmpfs /run/netns; ip link set lo up; exec "$@"`
	args := slices.Concat([]string{"--net", "--mount", "--pid", "--fork", "--kill-child", "--mount-proc", "sh", "-ec", setup, "sh"}, os.Args, []string{"-binary", *program})
	tests := exec.Command("unshare", args...)
	tests.Stdout, tests.Stderr, tests.Env = os.Stdout, os.Stderr, append(os.Environ(), "TMPDIR="+dir)
	return tests.Run()
}

// kube simulates the parts of Kubernetes that one release of the chart uses. Only the goroutine of the
// test changes its fields.
type kube struct {
	t        *testing.T
	dir      string
	bridge   string
	gateway  netip.Addr // of the DNS server and of the service for clients
	random   *rand.Rand
	release  release
	secrets  map[string]map[string][]byte
	nodes    int                          // number of pods that can be scheduled
	created  int                          // number of pods so far
	claims   map[string]resource.Quantity // size by name
	orphaned bool                         // the StatefulSet was deleted without its pods

	mu sync.Mutex // for changes, and for reads by other goroutines
	objects
	pods map[string]*pod
}

// networks counts the simulations, each of which has its own network.
var networks atomic.Uint32

func newKube(t *testing.T) *kube {
	number := byte(networks.Add(1))
	k := &kube{
		t: t, dir: t.TempDir(), bridge: fmt.Sprint("br", number), gateway: netip.AddrFrom4([4]byte{10, number, 0, 1}),
		random: rand.New(rand.NewPCG(*seed, 0)), secrets: map[string]map[string][]byte{}, nodes: 5, pods: map[string]*pod{},
		claims: map[string]resource.Quantity{},
	}
	var host cluster.Namespace
	must(t, errors.Join(host.IP("link add "+k.bridge+" address 02:00:00:00:00:01 up type bridge"), host.IP(fmt.Sprintf("addr add %s/24 dev %s", k.gateway, k.bridge))))
	dns, err := net.ListenPacket("udp", k.gateway.String()+":domain")
	must(t, err)
	ttl := 2 * time.Second
	if *long {
		ttl = 30 * time.Second // the default of kubeadm
	}
	var server sync.WaitGroup
	server.Go(func() { serveDNS(dns, ttl, k.lookup) })
	t.Cleanup(func() {
		for name := range k.pods {
			k.deletePod(name, false)
		}
		dns.Close()
		server.Wait()
		if t.Failed() {
			k.printLogs()
		}
	})
	return k
}

func (k *kube) printLogs() {
	k.t.Logf("seed %d", *seed)
	logs, _ := filepath.Glob(filepath.Join(k.dir, "*.log")) // the pattern is valid
	for _, name := range logs {
		data, _ := os.ReadFile(name) // only for analysis
		lines := strings.Split(string(data), "\n")
		k.t.Logf("%s:\n%s", filepath.Base(name), strings.Join(lines[max(0, len(lines)-20):], "\n"))
	}
}

func (k *kube) podName(ordinal int) string { return fmt.Sprint(k.set.Name, "-", ordinal) }

func (k *kube) claimDir(name string) string { return filepath.Join(k.dir, "claims", name) }

// apply replaces the objects, and does the work of the StatefulSet controller.
func (k *kube) apply(manifests string) {
	o, err := decode(manifests)
	must(k.t, err)
	if k.set != nil && !k.orphaned {
		if diff := cmp.Diff(immutableFields(k.set), immutableFields(o.set)); diff != "" {
			k.t.Fatalf("Kubernetes would reject the change of the StatefulSet (-old +new):\n%s", diff)
		}
	}
	k.orphaned = false
	k.mu.Lock()
	k.objects = o
	k.mu.Unlock()
	replicas := int(*o.set.Spec.Replicas)
	for i := len(k.pods) - 1; i >= replicas; i-- {
		k.deletePod(k.podName(i), true)
	}
	k.createPods(nil)
	for i := min(replicas, k.nodes) - 1; i >= 0; i-- {
		if name := k.podName(i); !reflect.DeepEqual(k.pods[name].template, o.set.Spec.Template) {
			k.recreate(true, name)
			k.waitReady(name)
			must(k.t, cluster.Pause(k.t.Context(), time.Duration(o.set.Spec.MinReadySeconds)*time.Second))
		}
	}
}

func immutableFields(set *appsv1.StatefulSet) []any {
	return []any{set.Spec.Selector, set.Spec.ServiceName, set.Spec.PodManagementPolicy, set.Spec.VolumeClaimTemplates}
}

// createPods creates the missing pods. A pod does not get its address in the map previous again.
func (k *kube) createPods(previous map[string]netip.Addr) {
	for i := range min(int(*k.set.Spec.Replicas), k.nodes) {
		name := k.podName(i)
		if k.pods[name] != nil {
			continue
		}
		k.created++
		claim := &k.set.Spec.VolumeClaimTemplates[0]
		if _, exists := k.claims[claim.Name+"-"+name]; !exists {
			k.claims[claim.Name+"-"+name] = *claim.Spec.Resources.Requests.Storage()
		}
		p := &pod{kube: k, name: name, template: k.set.Spec.Template, addr: k.freeAddr(previous[name]), dir: filepath.Join(k.dir, fmt.Sprint(k.bridge, "p", k.created))}
		must(k.t, errors.Join(p.connect(), p.prepareFiles(), p.prepareEnv()))
		p.start()
		k.mu.Lock()
		k.pods[name] = p
		k.mu.Unlock()
		if k.set.Spec.PodManagementPolicy != appsv1.ParallelPodManagement {
			k.waitReady(name)
		}
	}
}

// freeAddr returns an unused address. The range is small, so that pods often get the previous address of another member.
func (k *kube) freeAddr(except netip.Addr) netip.Addr {
	used := map[netip.Addr]bool{except: true}
	for _, p := range k.pods {
		used[p.addr] = true
	}
	for bytes := k.gateway.As4(); ; {
		if bytes[3] = byte(10 + k.random.IntN(7)); !used[netip.AddrFrom4(bytes)] {
			return netip.AddrFrom4(bytes)
		}
	}
}

// deletePod stops a pod with SIGTERM if graceful is true. Otherwise, the pod ends as in a power failure
// of its node: other pods receive no more packets from it.
func (k *kube) deletePod(name string, graceful bool) {
	p := k.pods[name]
	k.mu.Lock()
	delete(k.pods, name)
	k.mu.Unlock()
	if graceful {
		p.stop(true)
	}
	must(k.t, p.network.IP("link del eth0"))
	p.stop(false)
	must(k.t, p.network.Delete())
}

// recreate deletes pods, and creates them again with other addresses.
func (k *kube) recreate(graceful bool, names ...string) {
	previous := map[string]netip.Addr{}
	for _, name := range names {
		previous[name] = k.pods[name].addr
		k.deletePod(name, graceful)
	}
	k.createPods(previous)
}

// waitReady waits until the named pods are ready, or all pods if there are no names.
func (k *kube) waitReady(names ...string) {
	k.t.Helper()
	k.until(func(context.Context) error {
		for name, p := range k.pods {
			if (len(names) == 0 || slices.Contains(names, name)) && !p.ready.Load() {
				return fmt.Errorf("%s is not ready", name)
			}
		}
		return nil
	})
}

func (k *kube) until(try func(context.Context) error) {
	k.t.Helper()
	must(k.t, cluster.Retry(k.t.Context(), timeout, try))
}

// endpoints returns the pods of a service, sorted by name. The caller holds k.mu.
func (k *kube) endpoints(s *corev1.Service) (pods []*pod) {
	for _, p := range k.pods {
		if s.Spec.PublishNotReadyAddresses || p.ready.Load() {
			pods = append(pods, p)
		}
	}
	slices.SortFunc(pods, func(a, b *pod) int { return strings.Compare(a.name, b.name) })
	return pods
}

// serveClients does the work of kube-proxy for the service for clients, and returns the address of the service.
func (k *kube) serveClients() string {
	port := k.clients.Spec.Ports[0]
	l, err := net.Listen("tcp", fmt.Sprint(k.gateway, ":", port.Port))
	must(k.t, err)
	var running sync.WaitGroup
	running.Go(func() {
		for i := 0; ; i++ {
			conn, err := l.Accept()
			if err != nil {
				return
			}
			k.mu.Lock()
			pods := k.endpoints(k.clients)
			k.mu.Unlock()
			if len(pods) == 0 {
				conn.Close()
				continue
			}
			p := pods[i%len(pods)]
			running.Go(func() {
				forward(conn, fmt.Sprint(p.addr, ":", containerPort(&p.template.Spec, port.TargetPort.StrVal)))
			})
		}
	})
	k.t.Cleanup(func() {
		l.Close()
		running.Wait()
	})
	return l.Addr().String()
}

// forward copies data between conn and a new connection to addr, until one of the connections ends.
func forward(conn net.Conn, addr string) {
	defer conn.Close()
	member, err := net.DialTimeout("tcp", addr, 5*time.Second)
	if err != nil {
		return
	}
	var requests sync.WaitGroup
	requests.Go(func() {
		_, _ = io.Copy(member, conn) // the client handles a closed connection
		member.Close()
	})
	_, _ = io.Copy(conn, member)
	conn.Close()
	requests.Wait()
}
