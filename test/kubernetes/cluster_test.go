//go:build netns

package kubernetes

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/concord-kv/concord/client"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/test/harness/cluster"
)

// TestScaling follows docs/guides/kubernetes.md: it installs the chart, scales to five members and back, and upgrades.
func TestScaling(t *testing.T) {
	t.Parallel()
	k := newKube(t)
	k.manual("concord init")
	if out := k.manual("helm install concord"); !strings.HasPrefix(out, "3 of 3 voters, survives 1 failure\n") {
		t.Fatalf("status after the installation: got %q, want 3 of 3 voters", out)
	}
	ids := k.waitHealthy(3)
	check := k.startClient("kube/ca.pem", k.manual("kubectl exec concord-0 -- concord token create"))

	scaleUp := k.block("helm upgrade concord " + chartDir + " --reuse-values --set replicas=5")
	k.run(scaleUp[0])
	k.waitReady() // learners that are not ready would block upgrades and evictions
	k.run("kubectl exec concord-4 -- concord put learner 1")
	k.run(scaleUp[1])
	k.waitHealthy(5)
	removal := k.block("kubectl exec concord-0 -- concord cluster remove")
	k.run("kubectl exec concord-0 -- concord cluster move-leader concord-4")
	k.run(removal[0])
	k.run(removal[1])
	// The removed members must not join again while the operator has not decreased replicas.
	k.until(func(context.Context) error {
		if k.pods["concord-3"].ready.Load() || k.pods["concord-4"].ready.Load() {
			return errors.New("a removed member is ready")
		}
		return nil
	})
	k.checkMembers(ids)
	k.checkNoRestarts()
	k.run(removal[2])
	k.checkMembers(ids)
	if *long { // with the volumes of the removed members
		k.run(scaleUp[0])
		k.waitHealthy(5)
		k.manual(removal[0])
		k.checkMembers(ids)
	} else {
		k.run(removal[3])
	}

	k.manual("kubectl exec concord-0 -- concord cluster status --upgrade\nhelm upgrade")
	k.checkMembers(ids)
	k.checkNoRestarts()
	check()
}

// TestFailures applies the plain manifests, and then kills pods and changes their addresses.
func TestFailures(t *testing.T) {
	t.Parallel()
	k := newKube(t)
	k.manual("concord init")
	k.startWithOneNode(func() { k.manual("kubectl apply") })
	ids := k.waitHealthy(3)
	check := k.startClient("kube/ca.pem", k.manual("kubectl exec concord-0 -- concord token create"))
	k.runFailures(ids)

	k.loseVolume("concord-1")
	k.createPods(nil)
	if got := k.waitHealthy(3); got == ids {
		t.Errorf("members after the loss of a volume: got the previous IDs %q, want one new ID", got)
	}
	check()
}

// TestEtcd follows the section of docs/reference/kubernetes.md about etcd.
func TestEtcd(t *testing.T) {
	t.Parallel()
	k := newKube(t)
	install := k.block("helm install store")
	k.startWithOneNode(func() { k.run(install[0]) })
	k.run(install[1])
	k.run(install[2])
	ids := k.waitHealthy(3)
	check := k.startClient("", "")
	k.runFailures(ids)

	add := "kubectl exec store-etcd-0 -- concord cluster add"
	steps := k.block(add)
	for _, line := range steps[:3] {
		k.run(line)
	}
	k.run("kubectl exec store-etcd-3 -- concord put learner 1")
	k.run(steps[3])
	k.waitHealthy(4)
	k.manual("kubectl exec store-etcd-0 -- concord cluster remove")
	k.checkMembers(ids)
	if *long {
		k.loseVolume("store-etcd-1")
		k.createPods(nil)
		k.run("kubectl exec store-etcd-0 -- concord cluster remove store-etcd-1")
		k.run(add + " store-etcd-1.store-etcd-headless.default.svc:2380")
		k.recreate(false, "store-etcd-1")
		k.waitReady()
		k.run("kubectl exec store-etcd-0 -- concord cluster promote store-etcd-1")
		k.waitHealthy(3)
	}
	check()
}

// TestEtcdWithTLS installs the values for etcd with TLS for clients and between members.
func TestEtcdWithTLS(t *testing.T) {
	t.Parallel()
	k := newKube(t)
	k.run("concord tls ca")
	k.run("concord tls server member --peer --host store-etcd.default.svc --host *.store-etcd-headless.default.svc")
	k.run("kubectl create secret generic store-etcd-tls --from-file=tls.crt=tls/member.pem --from-file=tls.key=tls/member.key --from-file=ca.crt=tls/ca.pem")
	k.run(k.block("helm install store")[0] + " --set tls.enabled=true,tls.peerSecretName=store-etcd-tls")
	ids := k.waitHealthy(3)
	check := k.startClient("tls/ca.pem", "")
	k.recreate(true, "store-etcd-1")
	k.checkMembers(ids)
	check()
}

// TestOneMemberWithoutTLS installs the chart with the fewest requirements, and scales it to three members.
func TestOneMemberWithoutTLS(t *testing.T) {
	t.Parallel()
	k := newKube(t)
	for _, line := range k.block("concord init")[:2] {
		k.run(line)
	}
	k.run("helm install concord " + chartDir + " --set replicas=1,tls.enabled=false")
	k.waitReady()
	check := k.startClient("", k.manual("kubectl exec concord-0 -- concord token create"))
	k.run("helm upgrade concord " + chartDir + " --reuse-values --set replicas=3")
	k.waitHealthy(3)
	check()
}

// startWithOneNode installs a cluster while only one pod can be scheduled, and checks the probes of this
// pod. Then the other pods are scheduled.
func (k *kube) startWithOneNode(install func()) {
	k.nodes = 1
	install()
	p := k.pods[k.podName(0)]
	live := int32(1)
	if *long {
		live += p.container().LivenessProbe.FailureThreshold
	}
	k.until(func(context.Context) error {
		if p.ready.Load() {
			k.t.Fatalf("%s is ready without other members", p.name)
		}
		if p.live.Load() < live || p.unready.Load() < 2 {
			return fmt.Errorf("got %d successful liveness probes and %d failed readiness probes, want %d and 2", p.live.Load(), p.unready.Load(), live)
		}
		return nil
	})
	k.checkNoRestarts()
	k.nodes = 5
	k.createPods(nil)
}

// runFailures kills a container, deletes a pod, and lets all nodes fail. The members must keep their IDs.
func (k *kube) runFailures(ids string) {
	all := []string{k.podName(0), k.podName(1), k.podName(2)}
	failures := []func(pod string){
		func(pod string) {
			k.t.Logf("kill the container of %s", pod)
			p := k.pods[pod]
			restarts := p.restarts.Load()
			p.process.Load().Kill()
			k.until(func(context.Context) error {
				if p.restarts.Load() == restarts {
					return fmt.Errorf("%s was not restarted", pod)
				}
				return nil
			})
		},
		func(pod string) { k.t.Logf("delete %s", pod); k.recreate(true, pod) },
		func(string) { k.t.Log("all nodes fail"); k.recreate(false, all...) },
		func(pod string) { k.t.Logf("the node of %s fails", pod); k.recreate(false, pod) },
	}
	order := []int{0, 1, 2}
	for i := 0; *long && i < 12; i++ {
		order = append(order, k.random.IntN(len(failures)))
	}
	for _, i := range order {
		failures[i](all[k.random.IntN(len(all))])
		k.checkMembers(ids)
	}
	k.until(func(ctx context.Context) error {
		endpoint := mustRender(k.t, "concord", "--set", "serviceMonitor.enabled=true").monitor.Spec.Endpoints[0]
		return k.pods[all[0]].get(ctx, endpoint.Port, endpoint.Path, timeout)
	})
}

// loseVolume deletes a pod and its volume.
func (k *kube) loseVolume(pod string) {
	k.deletePod(pod, false)
	k.run("kubectl delete pvc data-" + pod)
}

// checkMembers waits until the cluster is healthy, and checks the IDs of its members.
func (k *kube) checkMembers(want string) {
	k.t.Helper()
	if got := k.waitHealthy(len(strings.Fields(want))); got != want {
		k.t.Fatalf("member IDs: got %q, want %q", got, want)
	}
}

func (k *kube) checkNoRestarts() {
	k.t.Helper()
	for name, p := range k.pods {
		if n := p.restarts.Load(); n != 0 {
			k.t.Fatalf("restarts of %s: got %d, want 0", name, n)
		}
	}
}

// startClient writes keys through the service for clients. authority is the file with the CA certificate,
// or "" without TLS. check stops the client. No write may fail, and each member must have each key.
func (k *kube) startClient(authority, token string) (check func()) {
	cfg := client.Config{Endpoints: []string{k.serveClients()}, Timeout: timeout, Token: strings.TrimSpace(token)}
	if authority != "" {
		pem, err := os.ReadFile(filepath.Join(k.dir, authority))
		must(k.t, err)
		cfg.TLS = &tls.Config{RootCAs: x509.NewCertPool(), ServerName: k.clients.Name + "." + namespace + ".svc"}
		cfg.TLS.RootCAs.AppendCertsFromPEM(pem)
	}
	c, err := client.New(cfg)
	must(k.t, err)
	stopping, stop := context.WithCancel(k.t.Context())
	var writer sync.WaitGroup
	var written int
	var longest time.Duration
	writer.Go(func() {
		for ; written == 0 || cluster.Pause(stopping, 50*time.Millisecond) == nil; written++ {
			start := time.Now()
			if _, err = kv.Put(k.t.Context(), c, fmt.Sprint("app/", written), "written"); err != nil {
				return
			}
			longest = max(longest, time.Since(start))
		}
	})
	k.t.Cleanup(func() {
		stop()
		writer.Wait()
		c.Close()
	})
	return func() {
		stop()
		writer.Wait()
		must(k.t, err)
		for name := range k.pods {
			out, err := k.exec(name, "concord", "get", "--prefix", "app/", "-o", "value")
			must(k.t, err)
			if got := strings.Count(out, "written\n"); got != written {
				k.t.Errorf("keys of %s: got %d, want %d", name, got, written)
			}
		}
		k.t.Logf("each member has all %d keys; the longest write took %v", written, longest.Round(time.Millisecond))
	}
}
