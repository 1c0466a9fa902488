package main

import (
	"debug/buildinfo"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"regexp"
	"runtime/debug"
	"strings"
	"time"
)

// program is an executable file that was built for one platform.
type program struct {
	path, platform string
	info           *debug.BuildInfo
}

// setting returns a setting of the build, for example vcs.revision.
func (p *program) setting(key string) string {
	for _, s := range p.info.Settings {
		if s.Key == key {
			return s.Value
		}
	}
	return ""
}

// copy copies the executable p to path. The unused parameter gives it the same signature as
// build(), so that a caller can use either one.
func (p program) copy(path, _ string) (program, error) {
	data, err := os.ReadFile(p.path)
	p.path = path
	return p, errors.Join(err, os.WriteFile(path, data, 0o755))
}

// build builds the program concord for a platform, which has the form GOOS/GOARCH.
func build(path, platform string) (program, error) {
	system, arch, ok := strings.Cut(platform, "/")
	if !ok {
		return program{}, fmt.Errorf("invalid platform %q: must be GOOS/GOARCH, for example linux/amd64", platform)
	}
	fmt.Println("build", platform)
	// This flag speeds up the compilation.
	const faster = "-gcflags=all=-dwarf=false -c=1" // as in .ci/run, so that both share the build cache
	// -buildvcs embeds the version from git, and -trimpath keeps local source paths out of the
	// binary.
	cmd := exec.Command("go", "build", "-buildvcs=true", "-trimpath", faster, "-ldflags=-s -w", "-o", path, "./cmd/concord")
	// Pin the environment variables that affect the binary, so that the build is reproducible.
	cmd.Env = append(os.Environ(), "CGO_ENABLED=0", "GOOS="+system, "GOARCH="+arch, "GOFLAGS=", "GOAMD64=v1", "GOARM64=v8.0", "GOEXPERIMENT=", "GOWORK=off")
	cmd.Stdout, cmd.Stderr = os.Stdout, os.Stderr
	if err := cmd.Run(); err != nil {
		return program{}, fmt.Errorf("build for %s: %w", platform, err)
	}
	info, err := buildinfo.ReadFile(path)
	return program{path, platform, info}, err
}

// release contains the version, the git commit and the generated content of a release.
type release struct {
	version string    // in the packages, without hyphens: 0.1.0 or 0.1.0~20260102150405.0123456789ab
	commit  string    // complete hash
	time    time.Time // of the commit

	programs  []program
	documents []document
}

func newRelease(host program) (*release, error) {
	output, err := exec.Command(host.path, "version", "-o", "json").Output()
	if err != nil {
		return nil, fmt.Errorf("run concord version: %w", err)
	}
	var printed struct{ Version string }
	if err := json.Unmarshal(output, &printed); err != nil {
		return nil, fmt.Errorf("read the output of concord version: %w", err)
	}
	r := &release{commit: host.setting("vcs.revision")}
	if r.commit == "" {
		return nil, errors.New("the build information of the binary contains no git commit: run this command in a git clone")
	}
	if r.version, err = packageVersion(printed.Version, host.info.Main.Version); err != nil {
		return nil, err
	}
	r.time, err = time.Parse(time.RFC3339, host.setting("vcs.time"))
	return r, err
}

// untagged matches a pseudo-version (go.dev/ref/mod, "Pseudo-versions"). The submatches are the
// next version (0.0.0 if there is no tag), the pre-release name, the commit time and hash, and
// "+dirty".
var untagged = regexp.MustCompile(`^v(\d+\.\d+\.\d+)-(?:(.+\.)?0\.)?(\d{14}-[0-9a-f]{12})(\+dirty)?$`)

// packageVersion derives the deb and rpm version from the version that concord prints and the Go
// module version. Pre-releases contain "~", so that package managers sort them before the release.
func packageVersion(printed, module string) (string, error) {
	if m := untagged.FindStringSubmatch(module); m != nil {
		next := m[1]
		if next == "0.0.0" {
			next = printed
		}
		return next + "~" + strings.ReplaceAll(m[2]+m[3], "-", ".") + m[4], nil
	}
	tag, dirty := strings.CutSuffix(strings.TrimPrefix(module, "v"), "+dirty")
	name, pre, isPre := strings.Cut(tag, "-")
	if name != printed {
		return "", fmt.Errorf("the tag of this commit is %s, but the program prints the version %s: change internal/member/version.go, or the tag", module, printed)
	}
	if isPre {
		name += "~" + strings.ReplaceAll(pre, "-", ".")
	}
	if dirty {
		name += "+dirty"
	}
	return name, nil
}
