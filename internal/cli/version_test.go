package cli

import (
	"runtime/debug"
	"testing"
)

func TestBuildOf(t *testing.T) {
	revision := []debug.BuildSetting{{Key: "vcs", Value: "git"}, {Key: "vcs.revision", Value: "0123456789abcdef"}}
	for _, c := range []struct {
		version        string
		settings       []debug.BuildSetting
		module, commit string
	}{
		{"(devel)", nil, "", "unknown"},
		{"", nil, "", "unknown"},
		{"(devel)", revision, "", "0123456789abcdef"},
		{"v0.2.0", nil, "v0.2.0", "v0.2.0"},
		{"v0.2.0", revision, "v0.2.0", "0123456789abcdef"},
		{"v0.2.0-rc.1", nil, "v0.2.0-rc.1", "v0.2.0-rc.1"},
		{"v0.0.0-20260102150405-0123456789ab", nil, "v0.0.0-20260102150405-0123456789ab", "0123456789ab"},
		{"v0.2.1-0.20260102150405-0123456789ab+dirty", nil, "v0.2.1-0.20260102150405-0123456789ab+dirty", "0123456789ab"},
	} {
		b := buildOf(&debug.BuildInfo{Main: debug.Module{Version: c.version}, Settings: c.settings})
		if b.Module != c.module || b.Commit != c.commit {
			t.Errorf("version %s with %d settings: module %q and commit %q, want %q and %q", c.version, len(c.settings), b.Module, b.Commit, c.module, c.commit)
		}
	}
	if b := buildOf(nil); b.Commit != "unknown" {
		t.Errorf("without build information, the commit is %q, want unknown", b.Commit)
	}
}
