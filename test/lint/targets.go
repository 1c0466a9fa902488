package lint

import (
	"bytes"
	"io/fs"
	"path"
	"regexp"
	"strings"
)

// quotedMake matches the start of a quoted command "make TARGET" or "make TARGET SUITE=NAME".
var quotedMake = regexp.MustCompile("[`']make ([a-z][a-z0-9-]*)(?: SUITE=([a-z0-9-]+))?")

// checkMakeTargets reports quoted make commands whose target or suite does not exist.
func checkMakeTargets(t *tree) []finding {
	var out []finding
	for _, file := range t.texts {
		if path.Dir(file.path) == "test/lint" {
			continue // the tests of this rule contain wrong commands
		}
		for i, line := range strings.Split(string(file.data), "\n") {
			if !strings.Contains(line, "make ") {
				continue // much faster than the pattern
			}
			for _, m := range quotedMake.FindAllStringSubmatch(line, -1) {
				target, suite := m[1], m[2]
				switch {
				case !t.hasRule("Makefile", target):
					out = append(out, finding{file.path, i + 1, "the Makefile has no target " + target})
				case suite != "" && !t.hasRule("tools/make/"+target+".mk", suite):
					out = append(out, finding{file.path, i + 1, "the target " + target + " has no suite " + suite})
				}
			}
		}
	}
	return out
}

func (t *tree) hasRule(makefile, name string) bool {
	rules, err := fs.ReadFile(t.fsys, makefile)
	return err == nil && bytes.Contains(rules, []byte("\n"+name+":"))
}
