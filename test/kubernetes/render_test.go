package kubernetes

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"maps"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	monitoringv1 "github.com/prometheus-operator/prometheus-operator/pkg/apis/monitoring/v1"
	"helm.sh/helm/v4/pkg/chart/common"
	"helm.sh/helm/v4/pkg/chart/common/util"
	chartv2 "helm.sh/helm/v4/pkg/chart/v2"
	"helm.sh/helm/v4/pkg/chart/v2/loader"
	"helm.sh/helm/v4/pkg/engine"
	"helm.sh/helm/v4/pkg/strvals"
	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	policyv1 "k8s.io/api/policy/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/serializer"
	"k8s.io/apimachinery/pkg/util/yaml"
)

const (
	repository = "../.."
	chartDir   = "deploy/helm/concord"
	namespace  = "default"
)

// release is an installation of the chart.
type release struct {
	name   string
	values map[string]any
	// installed contains the services that the template function lookup finds.
	installed []*corev1.Service
}

// configure applies the flags -f, --set and --reuse-values of 'helm install' and 'helm upgrade'.
func (r *release) configure(flags ...string) (err error) {
	if r.values == nil || !slices.Contains(flags, "--reuse-values") {
		r.values = map[string]any{}
	}
	for i := 0; i < len(flags) && err == nil; i++ {
		switch flags[i] {
		case "--reuse-values":
		case "--set":
			i++
			err = strvals.ParseInto(flags[i], r.values)
		case "-f":
			i++
			var values common.Values
			values, err = common.ReadValuesFile(filepath.Join(repository, flags[i]))
			maps.Copy(r.values, values)
		default:
			err = fmt.Errorf("unknown flag %s of helm", flags[i])
		}
	}
	return err
}

// render returns the manifests of the release by the file name of their template.
func (r *release) render() (map[string]string, error) {
	chart, err := loader.Load(filepath.Join(repository, chartDir))
	if err != nil {
		return nil, err
	}
	return r.renderChart(chart)
}

// renderChart renders a chart that is Concord's chart or contains it. The name of a template of a
// dependency starts with the path of this dependency.
func (r *release) renderChart(chart *chartv2.Chart) (map[string]string, error) {
	values, err := util.ToRenderValues(chart, r.values, common.ReleaseOptions{Name: r.name, Namespace: namespace, IsInstall: true}, nil)
	if err != nil {
		return nil, err
	}
	files, err := engine.Engine{Strict: true, CustomTemplateFuncs: map[string]any{"lookup": r.lookup}}.Render(chart, values)
	manifests := map[string]string{}
	for name, text := range files {
		if text = strings.TrimSpace(text); text != "" && path.Ext(name) == ".yaml" {
			manifests[strings.TrimPrefix(strings.Replace(name, "/templates/", "/", 1), chart.Name()+"/")] = text + "\n"
		}
	}
	return manifests, err
}

// lookup returns an installed service, or an empty map as Helm does for a missing object.
func (r *release) lookup(_, kind, inNamespace, name string) (map[string]any, error) {
	for _, s := range r.installed {
		if kind == "Service" && s.Namespace == inNamespace && s.Name == name {
			return runtime.DefaultUnstructuredConverter.ToUnstructured(s)
		}
	}
	return map[string]any{}, nil
}

// join returns the manifests as one file with several documents.
func join(manifests map[string]string) string {
	var documents []string
	for _, name := range slices.Sorted(maps.Keys(manifests)) {
		documents = append(documents, manifests[name])
	}
	return strings.Join(documents, "---\n")
}

// objects contains the objects of a release.
type objects struct {
	set               *appsv1.StatefulSet
	config            *corev1.ConfigMap
	clients, headless *corev1.Service
	budget            *policyv1.PodDisruptionBudget
	monitor           *monitoringv1.ServiceMonitor // can be nil
}

// decode returns an error for unknown kinds, unknown or repeated fields, and values of a wrong type.
func decode(manifests string) (o objects, err error) {
	scheme := runtime.NewScheme()
	if err := errors.Join(appsv1.AddToScheme(scheme), corev1.AddToScheme(scheme), policyv1.AddToScheme(scheme), monitoringv1.AddToScheme(scheme)); err != nil {
		return o, err
	}
	decoder := serializer.NewCodecFactory(scheme, serializer.EnableStrict).UniversalDeserializer()
	for documents := yaml.NewYAMLReader(bufio.NewReader(strings.NewReader(manifests))); ; {
		document, err := documents.Read()
		if errors.Is(err, io.EOF) {
			break
		} else if err != nil {
			return o, err
		}
		object, _, err := decoder.Decode(document, nil, nil)
		if err != nil {
			return o, fmt.Errorf("%w in:\n%s", err, document)
		}
		switch object := object.(type) {
		case *appsv1.StatefulSet:
			o.set = object
		case *corev1.ConfigMap:
			o.config = object
		case *corev1.Service:
			if object.Spec.ClusterIP == corev1.ClusterIPNone {
				o.headless = object
			} else {
				o.clients = object
			}
		case *policyv1.PodDisruptionBudget:
			o.budget = object
		case *monitoringv1.ServiceMonitor:
			o.monitor = object
		default:
			return o, fmt.Errorf("unexpected object %T", object)
		}
	}
	if o.set == nil || o.config == nil || o.clients == nil || o.headless == nil || o.budget == nil {
		return o, errors.New("want a StatefulSet, a ConfigMap, a service, a headless service and a PodDisruptionBudget")
	}
	return o, nil
}

// template returns the manifests that 'helm template NAME CHART FLAGS...' prints.
func template(name string, flags ...string) (map[string]string, error) {
	r := release{name: name}
	if err := r.configure(flags...); err != nil {
		return nil, err
	}
	return r.render()
}

// mustRender returns the objects of a release.
func mustRender(t *testing.T, name string, flags ...string) objects {
	t.Helper()
	manifests, err := template(name, flags...)
	must(t, err)
	o, err := decode(join(manifests))
	must(t, err)
	return o
}

// containerPort returns the number of a named port of the first container, or 0.
func containerPort(pod *corev1.PodSpec, name string) int32 {
	for _, p := range pod.Containers[0].Ports {
		if p.Name == name {
			return p.ContainerPort
		}
	}
	return 0
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
