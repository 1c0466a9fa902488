package lint

import (
	"regexp"
	"testing"
)

var (
	requireLine = regexp.MustCompile(`(?m)^(?:\t|require )(\S+) (v\S+)`)
	replaceLine = regexp.MustCompile(`(?m)^(?:\t|replace )(\S+) => \S+ (v\S+)`)
)

// versionsIn returns the version of each dependency in a go.mod file. A replace directive takes
// precedence over a require directive.
func versionsIn(t *testing.T, file string) map[string]string {
	t.Helper()
	text, versions := readFiles(t, file), map[string]string{}
	for _, line := range []*regexp.Regexp{requireLine, replaceLine} {
		for _, match := range line.FindAllStringSubmatch(text, -1) {
			versions[match[1]] = match[2]
		}
	}
	if len(versions) == 0 {
		t.Fatalf("%s has no dependencies", file)
	}
	return versions
}

// Some tests of .ci/run import Concord from a separate Go module. That module must use the same
// dependency versions as the main go.mod. Otherwise the tests run other library code than the
// released binary, and cannot share the build cache.
func TestModulesUseTheLibrariesOfTheProgram(t *testing.T) {
	want := versionsIn(t, "go.mod")
	// With -trimpath, the version under which a module requires Concord is also part of the build
	// cache key.
	want[module] = "v0.0.0-00010101000000-000000000000"
	for _, file := range []string{"test/programs/go.mod", "test/compat/go.mod", "test/compat/openapi/go.mod"} {
		for name, got := range versionsIn(t, file) {
			if version, ok := want[name]; ok && got != version {
				t.Errorf("%s has %s %s, want %s", file, name, got, version)
			}
		}
	}
}

// The tests run etcd both as a process and inside the test binary.
func TestModulesUseOneReleaseOfEtcd(t *testing.T) {
	const server = "go.etcd.io/etcd/server/v3"
	want := versionsIn(t, "test/compat/go.mod")[server]
	if got := versionsIn(t, "test/compat/etcd/go.mod")[server]; got != want {
		t.Errorf("test/compat/etcd/go.mod has %s %s, want %s", server, got, want)
	}
}

// The line "go" applies to each program that imports Concord, and the line "toolchain" does not.
func TestModuleRequiresNoPatchRelease(t *testing.T) {
	if !regexp.MustCompile(`(?m)^go 1\.\d+\.0$`).MatchString(readFiles(t, "go.mod")) {
		t.Error("go.mod requires a patch release of Go; name it in the line toolchain")
	}
}

// The libraries of Kubernetes compile only with others of the same release. The type check of
// .ci/run does not show a mismatch, because it skips the function bodies of dependencies.
func TestModulesUseOneReleaseOfKubernetes(t *testing.T) {
	for _, dir := range []string{"test/kubernetes", "test/compat/collector", "test/compat/kubeapi", "test/compat/kubestorage"} {
		versions := versionsIn(t, dir+"/go.mod")
		want := versions["k8s.io/apimachinery"]
		for _, name := range []string{"k8s.io/api", "k8s.io/apiextensions-apiserver", "k8s.io/apiserver", "k8s.io/client-go"} {
			if got, ok := versions[name]; ok && got != want {
				t.Errorf("%s/go.mod has %s %s, but k8s.io/apimachinery %s", dir, name, got, want)
			}
		}
	}
}
