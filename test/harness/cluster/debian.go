package cluster

import (
	"context"
	"fmt"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
)

// UnpackDebian extracts packages and their missing dependencies below root. It does not install
// the packages, because an installation starts services and can replace /etc/resolv.conf.
func UnpackDebian(ctx context.Context, packages []string, root string) error {
	simulate := append([]string{"install", "--simulate", "--no-install-recommends"}, packages...)
	plan, err := Run("apt-get", simulate...)
	if err != nil { // a new machine has no package lists
		if _, err := Run("apt-get", "update"); err != nil {
			return err
		}
		if plan, err = Run("apt-get", simulate...); err != nil {
			return err
		}
	}
	for line := range strings.Lines(plan) {
		if words := strings.Fields(line); len(words) > 1 && words[0] == "Inst" && !slices.Contains(packages, words[1]) {
			packages = append(packages, words[1])
		}
	}
	download := exec.CommandContext(ctx, "apt-get", append([]string{"download"}, packages...)...)
	download.Dir = root
	if out, err := download.CombinedOutput(); err != nil {
		return fmt.Errorf("download Debian packages: %w; if the package lists are old, run 'apt-get update'\n%s", err, out)
	}
	files, _ := filepath.Glob(filepath.Join(root, "*.deb")) // the pattern is valid
	for _, file := range files {
		if _, err := Run("dpkg-deb", "--extract", file, root); err != nil {
			return err
		}
	}
	return nil
}

// DebianLibraries returns the environment variable that the programs of [UnpackDebian] need.
func DebianLibraries(root string) string {
	var libraries []string
	for _, pattern := range []string{"lib/*-linux-*", "usr/lib/*-linux-*", "usr/lib/*-linux-*/systemd"} {
		found, _ := filepath.Glob(filepath.Join(root, pattern)) // the patterns are valid
		libraries = append(libraries, found...)
	}
	return "LD_LIBRARY_PATH=" + strings.Join(libraries, ":")
}
