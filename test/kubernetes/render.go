package kubernetes

import (
	"fmt"
	"maps"
	"path"
	"path/filepath"
	"slices"
	"strings"

	"helm.sh/helm/v4/pkg/chart/common"
	"helm.sh/helm/v4/pkg/chart/common/util"
	chartv2 "helm.sh/helm/v4/pkg/chart/v2"
	"helm.sh/helm/v4/pkg/chart/v2/loader"
	"helm.sh/helm/v4/pkg/engine"
	"helm.sh/helm/v4/pkg/strvals"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/runtime"
)

//go:generate go run ./manifests

const (
	repository = "../.."
	chartDir   = "deploy/helm/concord"
	namespace  = "default"
)

// release is an installation of the chart.
type release struct {
	name   string
	values map[string]any
	// installed contains the Kubernetes Services that already exist. Helm's template function
	// "lookup" returns them.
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

// render renders the Helm chart for this release. It returns a map from each template's file name
// to the resulting manifest.
func (r *release) render() (map[string]string, error) {
	chart, err := loader.Load(filepath.Join(repository, chartDir))
	if err != nil {
		return nil, err
	}
	return r.renderChart(chart)
}

// renderChart renders Concord's Helm chart, or a parent chart that depends on it. It returns the
// manifests by template name. For a subchart, these names start with the subchart's path.
func (r *release) renderChart(chart *chartv2.Chart) (map[string]string, error) {
	values, err := util.ToRenderValues(chart, r.values, common.ReleaseOptions{Name: r.name, Namespace: namespace, IsInstall: true}, nil)
	if err != nil {
		return nil, err
	}
	files, err := engine.Engine{Strict: true, CustomTemplateFuncs: map[string]any{"lookup": r.lookup}}.Render(chart, values)
	manifests := map[string]string{}
	for name, text := range files {
		text = strings.TrimSpace(text)
		if text != "" && path.Ext(name) == ".yaml" {
			manifests[strings.TrimPrefix(strings.Replace(name, "/templates/", "/", 1), chart.Name()+"/")] = text + "\n"
		}
	}
	return manifests, err
}

// lookup imitates Helm's template function "lookup", for Kubernetes Services only. Like Helm, it
// returns an empty map if the object does not exist.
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

// template returns the manifests that 'helm template NAME CHART FLAGS...' prints.
func template(name string, flags ...string) (map[string]string, error) {
	r := release{name: name}
	if err := r.configure(flags...); err != nil {
		return nil, err
	}
	return r.render()
}

// Manifests renders the Helm chart, and returns the content for each file in deploy/kubernetes. The
// paths are relative to this package. The manifests name no namespace, so that 'kubectl apply' can
// select one.
func Manifests() (map[string]string, error) {
	const header = "# Generated from " + chartDir + " by 'go -C test/kubernetes generate'. See docs/guides/kubernetes.md.\n"
	plain, err := template("concord")
	if err != nil {
		return nil, err
	}
	monitored, err := template("concord", "--set", "serviceMonitor.enabled=true")
	if err != nil {
		return nil, err
	}
	files := map[string]string{}
	for name, text := range map[string]string{"concord.yaml": join(plain), "servicemonitor.yaml": monitored["servicemonitor.yaml"]} {
		text = strings.ReplaceAll(text, "\n  namespace: \""+namespace+"\"\n", "\n")
		files[filepath.Join(repository, "deploy/kubernetes", name)] = header + text
	}
	return files, nil
}
