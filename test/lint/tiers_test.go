package lint

import (
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// stepOfSuite names the step of .ci/run that has the checks of a suite.
var stepOfSuite = map[string]string{
	"test": "tests", "test-long": "tests", "rotation": "tests", "secrets": "tests", "command-rights": "tests", "lint": "staticcheck",
	"sdk": "sdk", "openapi": "compat", "telemetry": "alerts",
}

// coveredBy names the suite that runs the same checks.
var coveredBy = map[string]string{"prod": "etcdctl", "sim-long": "sim", "search-repeat": "search", "search-coverage": "search"}

var targetsWithoutChecks = []string{"help", "build", "generate", "proto", "console-bundle", "packages", "ci", "nightly"}

// readFiles returns the content of all files that match the patterns.
func readFiles(t *testing.T, patterns ...string) string {
	t.Helper()
	var all strings.Builder
	for _, pattern := range patterns {
		names, _ := filepath.Glob(filepath.Join(root, pattern))
		if len(names) == 0 {
			t.Fatalf("no file matches %s", pattern)
		}
		for _, name := range names {
			data, err := os.ReadFile(name)
			if err != nil {
				t.Fatal(err)
			}
			all.Write(data)
		}
	}
	return all.String()
}

// findWords returns the words in the first group of each match.
func findWords(pattern, text string) (words []string) {
	for _, match := range regexp.MustCompile(pattern).FindAllStringSubmatch(text, -1) {
		words = append(words, strings.Fields(match[1])...)
	}
	return words
}

func stepsOfCI(t *testing.T) []string { return findWords(`local all="(.*)"`, readFiles(t, ".ci/run")) }

// rulesIn returns the names of the rules of a makefile. A line that sets a variable is no rule.
func rulesIn(t *testing.T, makefile string) []string {
	return findWords(`(?m)^([a-z0-9-]+):[a-z0-9 -]*(?:##.*)?$`, readFiles(t, makefile))
}

// suites returns the command of each suite by its name. It fails if two have the same name.
func suites(t *testing.T) map[string]string {
	commands := map[string]string{}
	add := func(name, command string) {
		if other, ok := commands[name]; ok {
			t.Errorf("the suites '%s' and '%s' have the same name", other, command)
		}
		commands[name] = command
	}
	for _, target := range rulesIn(t, "Makefile") {
		file := "tools/make/" + target + ".mk"
		if exists(os.DirFS(root), file) {
			for _, name := range rulesIn(t, file) {
				add(name, "make "+target+" SUITE="+name)
			}
		} else if !slices.Contains(targetsWithoutChecks, target) {
			add(target, "make "+target)
		}
	}
	return commands
}

func TestEverySuiteHasTier(t *testing.T) {
	commands, steps := suites(t), stepsOfCI(t)
	nightly := findWords(`(?m)^\t\t[a-z]+ ([a-z0-9 -]+)$`, readFiles(t, ".ci/nightly"))
	for _, name := range nightly {
		if commands[name] == "" {
			t.Errorf(".ci/nightly names the unknown suite %s", name)
		}
	}
	for name, command := range commands {
		isBenchmark := strings.HasPrefix(command, "make bench")
		isNightly := slices.Contains(nightly, name) || slices.Contains(nightly, coveredBy[name])
		if !isBenchmark && !isNightly && !slices.Contains(steps, stepOfSuite[name]) {
			t.Errorf("neither .ci/run nor .ci/nightly runs '%s'", command)
		}
	}
}

func TestEverySuiteIsOnTheMap(t *testing.T) {
	page := readFiles(t, "test/README.md")
	for _, command := range suites(t) {
		if !strings.Contains(page, "\n| `"+command+"` |") {
			t.Errorf("test/README.md has no row for '%s'", command)
		}
	}
}

// The command 'go test ./...' does not reach these directories.
func TestEveryTestProgramRuns(t *testing.T) {
	callers := readFiles(t, "Makefile", "tools/make/*.mk", ".ci/*", "test/compat/foreign/*.go")
	for _, pattern := range []string{"test/compat/*/*_test.go", "test/programs/*/main.go", "test/*/run"} {
		files, _ := filepath.Glob(filepath.Join(root, pattern))
		for _, file := range files {
			name := filepath.Base(filepath.Dir(file))
			isCalled := regexp.MustCompile(`(\./|"|test/|compat/|programs/)` + name + `\b`).MatchString(callers)
			if !isCalled && name != "surface" { // its test runs it
				t.Errorf("no suite and no script in .ci runs %s", file)
			}
		}
	}
}

// The step vet must name each build tag of the project, or its files could rot unnoticed.
func TestEveryBuildTagIsChecked(t *testing.T) {
	systems := strings.Fields("aix darwin freebsd linux solaris unix windows")
	checked := strings.Split(strings.Join(findWords(`local module tags=(\S+)`, readFiles(t, ".ci/run")), ","), ",")
	err := filepath.WalkDir(root, func(name string, entry fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		if entry.IsDir() && slices.Contains([]string{".git", "bin", "node_modules", "testdata"}, entry.Name()) {
			return fs.SkipDir
		}
		if filepath.Ext(name) != ".go" {
			return nil
		}
		source, err := os.ReadFile(name)
		header, _, _ := strings.Cut(string(source), "\npackage ")
		for _, tag := range findWords(`(\w+)`, strings.Join(findWords(`(?m)^//go:build (.*)`, header), " ")) {
			if !slices.Contains(systems, tag) && !slices.Contains(checked, tag) {
				t.Errorf("%s has the build tag %s, which the step vet of .ci/run omits", name, tag)
			}
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
}

func TestReleaseNeedsBothTiers(t *testing.T) {
	workflow := readFiles(t, ".github/workflows/release.yml")
	for _, want := range []string{"uses: ./.github/workflows/test.yml", "uses: ./.github/workflows/nightly.yml", "needs: [test, nightly]"} {
		if !strings.Contains(workflow, want) {
			t.Errorf("release.yml lacks %q", want)
		}
	}
}

func TestWorkflowsRunBothTiers(t *testing.T) {
	for name, c := range map[string]struct {
		pattern string
		want    []string
	}{
		"test.yml":    {`(?m)^ {10}- ([a-z ]+)$`, stepsOfCI(t)},
		"nightly.yml": {`(?m)^ {10}- ([a-z]+)$`, findWords(`(?m)^\t\t([a-z]+) [a-z0-9 -]+$`, readFiles(t, ".ci/nightly"))},
	} {
		got := findWords(c.pattern, readFiles(t, ".github/workflows/"+name))
		slices.Sort(got)
		slices.Sort(c.want)
		if len(got) == 0 || !slices.Equal(got, c.want) {
			t.Errorf("%s runs %v, want %v", name, got, c.want)
		}
	}
}
