package kubernetes

import (
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/util/validation"
)

const etcdValues = chartDir + "/values-etcd.yaml"

func readFile(t *testing.T, name string) string {
	t.Helper()
	data, err := os.ReadFile(filepath.Join(repository, name))
	must(t, err)
	return string(data)
}

// TestManifests checks that the plain manifests are the output of the chart.
func TestManifests(t *testing.T) {
	files, err := Manifests()
	must(t, err)
	for path, want := range files {
		got, err := os.ReadFile(path)
		must(t, err)
		if diff := cmp.Diff(want, string(got)); diff != "" {
			t.Errorf("%s is outdated; run 'go -C test/kubernetes generate' (-want +got):\n%s", path, diff)
		}
	}
}

func TestImageHasVersionOfProgram(t *testing.T) {
	version := regexp.MustCompile(`const Version = "(.*)"`).FindStringSubmatch(readFile(t, "internal/member/version.go"))[1]
	if got, want := mustRender(t, "concord").set.Spec.Template.Spec.Containers[0].Image, "concord:"+version; got != want {
		t.Errorf("image: got %s, want %s; change appVersion in Chart.yaml", got, want)
	}
}

func TestOpenShiftAssignsTheUser(t *testing.T) {
	c := mustRender(t, "concord", "--set", "openShift=true").set.Spec.Template.Spec.SecurityContext
	if c.RunAsUser != nil || c.RunAsGroup != nil || c.FSGroup != nil || c.RunAsNonRoot == nil {
		t.Errorf("got the security context %v, want runAsNonRoot without a user or group", c)
	}
}

// TestObjects checks the references between the objects, which the API types do not check.
func TestObjects(t *testing.T) {
	for name, flags := range map[string]string{
		"concord":               "",
		"etcd":                  "-f " + etcdValues,
		"etcd-with-tls":         "-f " + etcdValues + " --set tls.enabled=true,tls.peerSecretName=peers,replicas=1",
		"insecure":              "--set tls.enabled=false,replicas=7",
		strings.Repeat("a", 53): "",
		"all-values": "--set image.repository=registry.example.com:5000/concord,image.tag=v1,imagePullSecrets[0].name=pull,keys.secretName=k,tls.secretName=t" +
			",persistence.size=1Ti,persistence.storageClass=fast,extraArgs[0]=--log-level=debug,extraEnv[0].name=A,extraEnv[0].value=b,nodeSelector.disk=ssd" +
			",tolerations[0].operator=Exists,priorityClassName=high,podAnnotations.a=b,serviceMonitor.labels.release=prometheus,spreadOverNodes=ScheduleAnyway" +
			",affinity.podAffinity.requiredDuringSchedulingIgnoredDuringExecution[0].topologyKey=zone,podSecurityContext.runAsUser=null",
		"extra-volume":      "-f " + etcdValues + " --set extraVolumes[0].name=v,extraVolumeMounts[0].name=v,extraVolumeMounts[0].mountPath=/v",
		"with-other-labels": "--set nameLabel=store,podLabels.team=a",
	} {
		t.Run(name, func(t *testing.T) {
			o := mustRender(t, name, append(strings.Fields(flags), "--set", "serviceMonitor.enabled=true")...)
			checkSelectors(t, o, mustRender(t, "other"))
			checkReferences(t, o)
			for _, object := range []metav1.Object{o.set, o.config, o.clients, o.headless, o.budget, o.monitor} {
				if got := object.GetNamespace(); got != namespace {
					t.Errorf("namespace of the %T: got %q, want %q", object, got, namespace)
				}
			}
		})
	}
}

// checkSelectors checks that the selectors of o select its own objects, and none of another
// cluster.
func checkSelectors(t *testing.T, o, another objects) {
	matches := func(s *metav1.LabelSelector, set map[string]string) bool {
		selector, err := metav1.LabelSelectorAsSelector(s)
		must(t, err)
		return !selector.Empty() && selector.Matches(labels.Set(set))
	}
	pod := &o.set.Spec.Template
	selectors := map[string]*metav1.LabelSelector{
		"StatefulSet": o.set.Spec.Selector, "disruption budget": o.budget.Spec.Selector,
		"service": {MatchLabels: o.clients.Spec.Selector}, "headless service": {MatchLabels: o.headless.Spec.Selector},
		"spread over " + corev1.LabelHostname: nil,
	}
	for _, c := range pod.Spec.TopologySpreadConstraints {
		selectors["spread over "+c.TopologyKey] = c.LabelSelector
	}
	other := another.set.Spec.Template.Labels
	for name, s := range selectors {
		if !matches(s, pod.Labels) || matches(s, other) {
			t.Errorf("selector of the %s: got %v, want one that matches %v and not %v", name, s, pod.Labels, other)
		}
	}
	if s := &o.monitor.Spec.Selector; !matches(s, o.headless.Labels) || matches(s, o.clients.Labels) || matches(s, another.headless.Labels) {
		t.Errorf("selector of the ServiceMonitor: got %v, want one that matches only the headless service", s)
	}
	if got := o.budget.Spec.MaxUnavailable.String(); got != "1" {
		t.Errorf("maxUnavailable: got %s, want 1", got)
	}
}

func checkReferences(t *testing.T, o objects) {
	pod := &o.set.Spec.Template.Spec
	container := &pod.Containers[0]
	// The last name is the value of the label controller-revision-hash.
	for _, name := range []string{o.clients.Name, o.headless.Name, o.set.Name + "-0123456789"} {
		if errs := validation.IsDNS1035Label(name); len(errs) > 0 {
			t.Errorf("name %s: %v", name, errs)
		}
	}
	if o.set.Spec.ServiceName != o.headless.Name {
		t.Errorf("serviceName: got %s, want %s", o.set.Spec.ServiceName, o.headless.Name)
	}
	ports := []string{container.StartupProbe.HTTPGet.Port.StrVal, container.LivenessProbe.HTTPGet.Port.StrVal, container.ReadinessProbe.HTTPGet.Port.StrVal}
	for _, p := range slices.Concat(o.clients.Spec.Ports, o.headless.Spec.Ports) {
		ports = append(ports, p.TargetPort.StrVal)
	}
	for _, name := range ports {
		if containerPort(pod, name) == 0 {
			t.Errorf("the container has no port %q", name)
		}
	}
	for _, p := range container.Ports {
		if !slices.ContainsFunc(o.headless.Spec.Ports, func(s corev1.ServicePort) bool { return s.TargetPort.StrVal == p.Name }) {
			t.Errorf("the headless service lacks the port %q, so a service mesh would block it", p.Name)
		}
	}
	if port := o.monitor.Spec.Endpoints[0].Port; !slices.ContainsFunc(o.headless.Spec.Ports, func(p corev1.ServicePort) bool { return p.Name == port }) {
		t.Errorf("the headless service has no port %q for the ServiceMonitor", port)
	}
	for _, m := range container.VolumeMounts {
		if m.Name != o.set.Spec.VolumeClaimTemplates[0].Name && !slices.ContainsFunc(pod.Volumes, func(v corev1.Volume) bool { return v.Name == m.Name }) {
			t.Errorf("the pod has no volume %q", m.Name)
		}
	}
	if container.Lifecycle != nil {
		t.Errorf("lifecycle: got %v, want no hook, because a restart must not remove a member", container.Lifecycle)
	}
}

func TestPodValues(t *testing.T) {
	digest := "sha256:" + strings.Repeat("0", 64)
	pod := mustRender(t, "concord", "--set", "image.tag=v1,image.digest="+digest+",podLabels.inject=false,initContainers[0].name=first"+
		",extraVolumes[0].name=v,extraVolumes[0].configMap.name=c,extraVolumeMounts[0].name=v,extraVolumeMounts[0].mountPath=/v").set.Spec.Template
	c := pod.Spec.Containers[0]
	got := []string{
		c.Image, pod.Labels["inject"], pod.Spec.InitContainers[0].Name, pod.Spec.Volumes[2].ConfigMap.Name, c.VolumeMounts[3].MountPath,
	}
	if want := []string{"concord:v1@" + digest, "false", "first", "c", "/v"}; !slices.Equal(got, want) {
		t.Errorf("image, label, init container, volume and mount: got %q, want %q", got, want)
	}
}

func TestPodOutlastsTheMoveOfItsClients(t *testing.T) {
	for _, test := range []struct {
		flags []string
		move  string
		grace int64
	}{
		{nil, "60s", 90},
		{[]string{"-f", etcdValues}, "60s", 90},
		{[]string{"--set", "moveClientsWithinSeconds=200"}, "200s", 230},
	} {
		pod := mustRender(t, "concord", test.flags...).set.Spec.Template.Spec
		if want := (corev1.EnvVar{Name: "POD_MOVE_CLIENTS_WITHIN", Value: test.move}); !slices.Contains(pod.Containers[0].Env, want) {
			t.Errorf("flags %v: got the variables %v, want %v", test.flags, pod.Containers[0].Env, want)
		}
		if got := *pod.TerminationGracePeriodSeconds; got != test.grace {
			t.Errorf("flags %v: got a grace period of %d s, want %d s", test.flags, got, test.grace)
		}
	}
}

func TestJobMetadata(t *testing.T) {
	plain := mustRender(t, "concord").job
	job := mustRender(t, "concord", "--set", "keys.podLabels.a=b,keys.podAnnotations.c=d").job
	if pod := job.Spec.Template; pod.Labels["a"] != "b" || pod.Annotations["c"] != "d" || job.Name == plain.Name {
		t.Errorf("got the job %s with %v, want a label, an annotation and another name than %s", job.Name, pod.ObjectMeta, plain.Name)
	}
}

func TestJobHasOnlyTheNodeAffinity(t *testing.T) {
	const (
		nodes = "affinity.nodeAffinity.requiredDuringSchedulingIgnoredDuringExecution.nodeSelectorTerms[0].matchExpressions[0].key=disk"
		pods  = "affinity.podAntiAffinity.requiredDuringSchedulingIgnoredDuringExecution[0].topologyKey=zone"
	)
	o := mustRender(t, "concord", "--set", nodes+","+pods)
	want := &corev1.Affinity{NodeAffinity: o.set.Spec.Template.Spec.Affinity.NodeAffinity}
	if diff := cmp.Diff(want, o.job.Spec.Template.Spec.Affinity); diff != "" {
		t.Errorf("affinity of the job (-want +got):\n%s", diff)
	}
	if o.job.Name == mustRender(t, "concord").job.Name {
		t.Errorf("got the name %s with and without an affinity, but the pod of a job is immutable", o.job.Name)
	}
}

func TestServiceOmitsOnlyEmptyFields(t *testing.T) {
	spec := mustRender(t, "concord", "--set",
		"service.type=LoadBalancer,service.allocateLoadBalancerNodePorts=false,service.loadBalancerClass=").clients.Spec
	if allocate := spec.AllocateLoadBalancerNodePorts; allocate == nil || *allocate || spec.LoadBalancerClass != nil {
		t.Errorf("got %v, want allocateLoadBalancerNodePorts false, and no loadBalancerClass", &spec)
	}
}

func TestZones(t *testing.T) {
	for value, want := range map[string]string{
		"zones.list={a,b,c}":                         "CONCORD_ZONE_LIST=a,b,c",
		"zones.podLabel=topology.kubernetes.io/zone": "CONCORD_ZONE=metadata.labels['topology.kubernetes.io/zone']",
	} {
		env := mustRender(t, "concord", "--set", value).set.Spec.Template.Spec.Containers[0].Env
		last := env[len(env)-1]
		if last.ValueFrom != nil {
			last.Value = last.ValueFrom.FieldRef.FieldPath
		}
		if got := last.Name + "=" + last.Value; got != want {
			t.Errorf("--set %s: got the variable %s, want %s", value, got, want)
		}
	}
}

func TestMonitorLabelsCanReplaceLabelsOfTheChart(t *testing.T) {
	const key = "app.kubernetes.io/instance"
	monitor := mustRender(t, "concord", "--set", `serviceMonitor.enabled=true,serviceMonitor.labels.app\.kubernetes\.io/instance=prom`).monitor
	if label, selected := monitor.Labels[key], monitor.Spec.Selector.MatchLabels[key]; label != "prom" || selected != "concord" {
		t.Errorf("%s: got the label %q and the selector %q, want prom and concord", key, label, selected)
	}
}

func TestScalingDoesNotChangePods(t *testing.T) {
	for _, flags := range [][]string{nil, {"-f", etcdValues}} {
		three, five := mustRender(t, "concord", flags...), mustRender(t, "concord", append(flags, "--set", "replicas=5")...)
		if diff := cmp.Diff(three.set.Spec.Template, five.set.Spec.Template); diff != "" {
			t.Errorf("flags %v: the pod template depends on replicas (-3 +5):\n%s", flags, diff)
		}
	}
}

func TestInvalidValues(t *testing.T) {
	for value, want := range map[string]string{
		"replicaCount=5":                       "replicaCount",
		"replicas=-1":                          "replicas",
		"replicas=three":                       "replicas",
		"image.tag=0.7.0":                      "needs Concord 0.8.0",
		"image.digest=latest":                  "digest",
		`podLabels.app\.kubernetes\.io/name=a`: "podLabels must not contain app.kubernetes.io/name",
		"zones.podLabel=z,zones.list={a}":      "cannot be combined",
		"moveClientsWithinSeconds=0":           "moveClientsWithinSeconds",
		"mode=consul":                          "mode",
		"tls.enable=false":                     "enable",
		"fullnameOverride=A.b":                 "fullnameOverride",
		"tls.peerSecretName=p":                 "tls.peerSecretName requires the mode etcd",
	} {
		if _, err := template("concord", "--set", value); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("--set %s: got error %v, want one with %q", value, err, want)
		}
	}
}

func TestDecodeIsStrict(t *testing.T) {
	for old, wrong := range map[string]string{
		"podManagementPolicy:": "podManagmentPolicy:", "serviceName:": "servicename:", "minReadySeconds: 5": "minReadySeconds: five", "policy/v1": "policy/v2",
	} {
		if _, err := decode(strings.Replace(readFile(t, "deploy/kubernetes/concord.yaml"), old, wrong, 1)); err == nil {
			t.Errorf("%s: got no error", wrong)
		}
	}
}

func TestEtcdModeCompacts(t *testing.T) {
	const name = "ETCD_AUTO_COMPACTION_RETENTION"
	for set, want := range map[string]string{
		"extraEnv[0].name=ETCD_LOG_LEVEL,extraEnv[0].value=warn": "1h",
		"extraEnv[0].name=" + name + ",extraEnv[0].value=5m":     "5m",
		"extraArgs[0]=--auto-compaction-retention=5m":            "", // etcd rejects a variable beside its flag
	} {
		got := ""
		for _, v := range mustRender(t, "etcd", "-f", etcdValues, "--set", set).set.Spec.Template.Spec.Containers[0].Env {
			if v.Name == name {
				got += v.Value
			}
		}
		if got != want {
			t.Errorf("%s with %s: got %q, want %q", name, set, got, want)
		}
	}
}
