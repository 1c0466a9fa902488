package kubernetes

import (
	"maps"
	"path"
	"path/filepath"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"helm.sh/helm/v4/pkg/chart/common"
	chartv2 "helm.sh/helm/v4/pkg/chart/v2"
	"helm.sh/helm/v4/pkg/chart/v2/loader"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

// releasedSelector returns the selector of all objects of the first released chart.
func releasedSelector(release string) map[string]string {
	return map[string]string{"app.kubernetes.io/name": "concord", "app.kubernetes.io/instance": release}
}

func loadChart(t *testing.T) *chartv2.Chart {
	t.Helper()
	chart, err := loader.Load(filepath.Join(repository, chartDir))
	must(t, err)
	return chart
}

// TestUpgradeWithReusedValues renders the chart with the defaults of the first and last release.
func TestUpgradeWithReusedValues(t *testing.T) {
	for _, flags := range [][]string{nil, {"-f", etcdValues}, {"--set", "fullnameOverride=other,serviceMonitor.enabled=true"}} {
		r := release{name: "store"}
		must(t, r.configure(flags...))
		want, err := r.render()
		must(t, err)
		for _, file := range []string{"testdata/first-values.yaml", "testdata/released-values.yaml"} {
			chart := loadChart(t)
			chart.Values, err = common.ReadValuesFile(file)
			must(t, err)
			got, err := r.renderChart(chart)
			must(t, err)
			if diff := cmp.Diff(want, got); diff != "" {
				t.Errorf("%s, flags %v: the manifests depend on new defaults (-new +released):\n%s", file, flags, diff)
			}
		}
		if got, want := mustRender(t, r.name, flags...).set.Spec.Selector.MatchLabels, releasedSelector(r.name); !maps.Equal(got, want) {
			t.Errorf("flags %v: got the selector %v, want %v, because it is immutable", flags, got, want)
		}
	}
}

// renderCopies renders a chart whose dependencies are copies of Concord's chart. A path is the
// alias of a copy, or PARENT/ALIAS for a copy in a further chart. The objects of a copy have the
// name app-ALIAS or app-PARENT-ALIAS.
func renderCopies(t *testing.T, installed []*corev1.Service, paths ...string) map[string]objects {
	t.Helper()
	newChart := func(name string) *chartv2.Chart {
		return &chartv2.Chart{Metadata: &chartv2.Metadata{APIVersion: "v2", Name: name, Version: "1.0.0"}}
	}
	app := newChart("app")
	for _, p := range paths {
		chart, parent := loadChart(t), app
		chart.Metadata.Name, chart.Values["nameOverride"] = path.Base(p), strings.ReplaceAll(p, "/", "-")
		chart.Values["serviceMonitor"].(map[string]any)["enabled"] = true
		if dir := path.Dir(p); dir != "." {
			parent = newChart(dir)
			app.AddDependency(parent)
		}
		parent.AddDependency(chart)
	}
	manifests, err := (&release{name: "app", installed: installed}).renderChart(app)
	must(t, err)
	copies := map[string]objects{}
	for _, p := range paths {
		own := maps.Clone(manifests)
		maps.DeleteFunc(own, func(name, _ string) bool { return path.Dir(name) != "charts/"+strings.ReplaceAll(p, "/", "/charts/") })
		copies[p], err = decode(join(own))
		must(t, err)
	}
	return copies
}

func TestCopiesInOneReleaseHaveDifferentSelectors(t *testing.T) {
	copies := renderCopies(t, nil, "concord", "main", "events", "shop/concord", "mail/concord")
	for name, o := range copies {
		for otherName, other := range copies {
			if name != otherName {
				checkSelectors(t, o, other)
			}
		}
	}
	if got, want := copies["concord"].set.Spec.Selector.MatchLabels, releasedSelector("app"); !maps.Equal(got, want) {
		t.Errorf("dependency without an alias: got the selector %v, want %v", got, want)
	}
}

// TestInstalledCopyKeepsItsSelector upgrades a copy with the selector of the first released chart,
// and adds a second copy.
func TestInstalledCopyKeepsItsSelector(t *testing.T) {
	want := releasedSelector("app")
	copies := renderCopies(t, []*corev1.Service{{
		ObjectMeta: metav1.ObjectMeta{Name: "app-main-headless", Namespace: namespace}, Spec: corev1.ServiceSpec{Selector: want},
	}}, "main", "events")
	if got := copies["main"].set.Spec.Selector.MatchLabels; !maps.Equal(got, want) {
		t.Errorf("got the selector %v, want %v", got, want)
	}
	checkSelectors(t, copies["main"], copies["events"])
	checkSelectors(t, copies["events"], copies["main"])
}
