//go:build netns

package kubernetes

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/concord-kv/concord/test/harness/cluster"
)

// pod does the work of the kubelet for one pod: it starts and restarts the container, and runs its probes.
type pod struct {
	// Set before start, then read only.
	kube     *kube
	name     string
	template corev1.PodTemplateSpec
	addr     netip.Addr
	network  cluster.Namespace
	dir      string // contains the root directory and the secret volumes
	mounts   string // shell commands
	env      map[string]string

	stop func(graceful bool)

	process  atomic.Pointer[cluster.Process]
	ready    atomic.Bool
	restarts atomic.Int32
	// Numbers of successful liveness probes and of failed readiness probes.
	live, unready atomic.Int32
}

func (p *pod) container() *corev1.Container { return &p.template.Spec.Containers[0] }

func (p *pod) logFile() string { return filepath.Join(p.kube.dir, p.name+".log") }

// connect creates the network namespace of the pod. The hardware address depends on the IP
// address, so that the neighbour tables of other pods remain valid.
func (p *pod) connect() (err error) {
	id := filepath.Base(p.dir)
	if p.network, err = cluster.NewNamespace(id); err != nil {
		return err
	}
	var host cluster.Namespace
	return errors.Join(
		host.IP(fmt.Sprintf("link add %s master %s up type veth peer name eth0 address 02:00:00:00:00:%02x netns %s", id, p.kube.bridge, p.addr.As4()[3], p.network)),
		p.network.IP("addr add "+p.addr.String()+"/24 dev eth0"), p.network.IP("link set eth0 up"),
	)
}

// prepareFiles creates the root directory with the content of the image, and the volumes.
func (p *pod) prepareFiles() error {
	root := filepath.Join(p.dir, "image")
	for name, content := range map[string]string{
		"usr/local/bin/concord": "", "proc/.mount": "", "etc/resolv.conf": resolvConf(p.kube.gateway),
		"etc/hosts": fmt.Sprintf("127.0.0.1 localhost\n%s %s.%s%s %[2]s\n", p.addr, p.name, p.kube.set.Spec.ServiceName, strings.TrimSuffix(clusterDomain, ".")),
	} {
		path := filepath.Join(root, name)
		if err := errors.Join(os.MkdirAll(filepath.Dir(path), 0o755), os.WriteFile(path, []byte(content), 0o644)); err != nil {
			return err
		}
	}
	if err := errors.Join(os.Mkdir(filepath.Join(root, "dev"), 0o755), os.Symlink("/proc/self/fd/0", filepath.Join(root, "dev/stdin"))); err != nil {
		return err
	}
	bind := func(from, to string, readOnly bool) {
		p.mounts += fmt.Sprintf("mount --bind -o %s '%s' '%s'\n", map[bool]string{true: "ro", false: "rw"}[readOnly], from, filepath.Join(root, to))
	}
	bind(root, ".", *p.container().SecurityContext.ReadOnlyRootFilesystem)
	bind(*program, "usr/local/bin/concord", true)
	p.mounts += fmt.Sprintf("mount -t proc proc '%s/proc'\n", root)
	for _, m := range p.container().VolumeMounts {
		dir, err := p.volume(m.Name)
		if err := errors.Join(err, os.MkdirAll(filepath.Join(root, m.MountPath), 0o755)); err != nil {
			return err
		}
		bind(dir, m.MountPath, m.ReadOnly)
	}
	return nil
}

// volume returns the directory of a volume. As in Kubernetes, the volume belongs to root and to the group fsGroup.
func (p *pod) volume(name string) (string, error) {
	group := int(*p.template.Spec.SecurityContext.FSGroup)
	if name == p.kube.set.Spec.VolumeClaimTemplates[0].Name {
		dir := p.kube.claimDir(name + "-" + p.name)
		return dir, errors.Join(os.MkdirAll(filepath.Join(dir, "lost+found"), 0o700), os.Chown(dir, 0, group), os.Chmod(dir, 0o775|os.ModeSetgid))
	}
	for _, v := range p.template.Spec.Volumes {
		if v.Name != name {
			continue
		}
		files := p.kube.secrets[v.Secret.SecretName]
		if files == nil {
			return "", fmt.Errorf("the secret %s does not exist", v.Secret.SecretName)
		}
		dir := filepath.Join(p.dir, name)
		errs := []error{os.MkdirAll(filepath.Join(dir, "..data"), 0o755)}
		for file, content := range files {
			path := filepath.Join(dir, "..data", file)
			errs = append(errs, os.WriteFile(path, content, 0o600), os.Chown(path, 0, group), os.Chmod(path, os.FileMode(*v.Secret.DefaultMode)|0o440),
				os.Symlink(filepath.Join("..data", file), filepath.Join(dir, file)))
		}
		return dir, errors.Join(errs...)
	}
	return "", fmt.Errorf("the pod has no volume %s", name)
}

// prepareEnv computes the environment of the container. The image sets PATH.
func (p *pod) prepareEnv() error {
	p.env = map[string]string{"PATH": "/usr/local/bin", "HOSTNAME": p.name}
	if links := p.template.Spec.EnableServiceLinks; links == nil || *links {
		return errors.New("the simulation does not set the variables of services")
	}
	for _, from := range p.container().EnvFrom {
		if from.ConfigMapRef.Name != p.kube.config.Name {
			return fmt.Errorf("the ConfigMap %s does not exist", from.ConfigMapRef.Name)
		}
		for name, value := range p.kube.config.Data {
			p.env[name] = value
		}
	}
	for _, v := range p.container().Env {
		p.env[v.Name] = p.expand(v.Value)
		if v.ValueFrom != nil {
			p.env[v.Name] = map[string]string{"metadata.name": p.name, "metadata.namespace": namespace}[v.ValueFrom.FieldRef.FieldPath]
		}
	}
	return nil
}

var variableReference = regexp.MustCompile(`\$\(\w+\)`)

// expand replaces each $(NAME) by the value of the variable, if the variable is defined.
func (p *pod) expand(text string) string {
	return variableReference.ReplaceAllStringFunc(text, func(reference string) string {
		if value, ok := p.env[strings.Trim(reference, "$()")]; ok {
			return value
		}
		return reference
	})
}

// command returns a command that runs in the container.
func (p *pod) command(words ...string) *exec.Cmd {
	unshare, _ := exec.LookPath("unshare") // TestMain has run it
	user := p.template.Spec.SecurityContext
	args := []string{"--uts", "--mount", "sh", "-ec", "hostname " + p.name + "\n" + p.mounts + `exec env -i "$@"`, "sh"}
	for name, value := range p.env {
		args = append(args, name+"="+value)
	}
	args = append(args, unshare, "--root="+filepath.Join(p.dir, "image"), "--wd=/var/lib/concord", fmt.Sprint("--setuid=", *user.RunAsUser), fmt.Sprint("--setgid=", *user.RunAsGroup))
	return p.network.Command(unshare, append(args, words...)...)
}

// start runs the container until p.stop is called.
func (p *pod) start() {
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan struct{})
	go func() {
		defer close(done)
		// Kubernetes restarts a container at once after its first exit, and after ten seconds or more after later exits.
		for delay := time.Duration(0); p.runContainer(ctx) && cluster.Pause(ctx, delay) == nil; delay = 10 * time.Second {
			p.restarts.Add(1)
		}
	}()
	p.stop = func(graceful bool) {
		cancel()
		<-done
		process := p.process.Load()
		if graceful && process != nil {
			start := time.Now()
			err := process.Terminate()
			// A removed member of 'concord etcd' exits with an error, and a pod in maintenance reports the signal.
			mayFail := p.container().Args[0] != "serve"
			if err != nil && !mayFail || time.Since(start) > corev1.DefaultTerminationGracePeriodSeconds*time.Second {
				p.kube.t.Errorf("%s ended %v after SIGTERM with the error %v", p.name, time.Since(start), err)
			}
		}
		process.Kill()
	}
}

// runContainer starts the process and probes it. It returns true if the process has ended, and false if ctx ends first.
func (p *pod) runContainer(ctx context.Context) bool {
	c := p.container()
	var words []string
	for _, word := range append(c.Command[:len(c.Command):len(c.Command)], c.Args...) {
		words = append(words, p.expand(word))
	}
	process, err := cluster.Start(p.command(words...), p.logFile())
	if err != nil {
		p.kube.t.Errorf("start %s: %v", p.name, err)
		return false
	}
	p.process.Store(process)
	probeCtx, cancel := context.WithCancel(ctx)
	var probes sync.WaitGroup
	probes.Go(func() { p.runProbes(probeCtx) })
	select {
	case <-process.Ended:
	case <-ctx.Done():
	}
	cancel()
	probes.Wait()
	p.ready.Store(false)
	return ctx.Err() == nil
}

// runProbes runs the probes until ctx ends. The test fails if Kubernetes would kill the container.
func (p *pod) runProbes(ctx context.Context) {
	c := p.container()
	if c.StartupProbe == nil && c.LivenessProbe == nil && c.ReadinessProbe == nil {
		p.ready.Store(true)
		return
	}
	alive := func(probe *corev1.Probe, failures int32) bool {
		if failures == probe.FailureThreshold {
			p.kube.t.Errorf("Kubernetes would kill %s after %d failed probes of %s", p.name, failures, probe.HTTPGet.Path)
		}
		return failures < probe.FailureThreshold
	}
	p.probe(ctx, c.StartupProbe, func(failures int32) bool { return failures > 0 && alive(c.StartupProbe, failures) })
	var readiness sync.WaitGroup
	defer readiness.Wait()
	readiness.Go(func() {
		p.probe(ctx, c.ReadinessProbe, func(failures int32) bool {
			p.unready.Add(min(failures, 1))
			p.ready.Store(failures == 0 || p.ready.Load() && failures < c.ReadinessProbe.FailureThreshold)
			return true
		})
	})
	p.probe(ctx, c.LivenessProbe, func(failures int32) bool {
		p.live.Add(1 - min(failures, 1))
		return alive(c.LivenessProbe, failures)
	})
}

// probe repeats a probe until ctx ends or next returns false. next receives the number of consecutive failures.
func (p *pod) probe(ctx context.Context, probe *corev1.Probe, next func(failures int32) bool) {
	for failures := int32(0); ; {
		failures++
		if p.get(ctx, probe.HTTPGet.Port.StrVal, probe.HTTPGet.Path, time.Duration(probe.TimeoutSeconds)*time.Second) == nil {
			failures = 0
		}
		if ctx.Err() != nil || !next(failures) || cluster.Pause(ctx, time.Duration(probe.PeriodSeconds)*time.Second) != nil {
			return
		}
	}
}

// get requests a page from a named port of the pod.
func (p *pod) get(ctx context.Context, port, path string, timeout time.Duration) error {
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, fmt.Sprintf("http://%s:%d%s", p.addr, containerPort(&p.template.Spec, port), path), nil)
	if err != nil {
		return err
	}
	response, err := (&http.Client{Timeout: timeout, Transport: &http.Transport{DisableKeepAlives: true}}).Do(request)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	if response.StatusCode >= http.StatusBadRequest {
		return fmt.Errorf("%s of %s: %s", path, p.name, response.Status)
	}
	return nil
}
