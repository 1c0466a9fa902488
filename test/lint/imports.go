package lint

import (
	"path"
	"regexp"
	"slices"
	"strconv"
	"strings"
)

// helpers lists the utility packages, which know nothing about keys or members. All packages except
// the state machine and the shared types may import them.
const helpers = "internal/sys/... internal/text/... " + findings

// findings lists the packages with which any code describes a problem for 'concord doctor'.
const findings = "internal/diagnosis internal/diagnosis/kinds internal/diagnosis/cause internal/diagnosis/logged " +
	"internal/diagnosis/sentence "

// anyStore lists the packages that work with any [kv.Store], and so do not depend on the
// implementation of a member.
const anyStore = helpers + "kv internal/layout/... internal/keys/... "

// mayImport maps a group of packages to the packages of this module that they may import. An entry
// applies to all subdirectories without an entry of their own. As for the go command, "a/..."
// includes the subdirectories of a, and "a" does not. Tests, and the packages in test, may import
// all packages.
var mayImport = map[string]string{
	// Shared types and helpers.
	"observe":         "",
	"docs":            "",
	"kv":              "kv observe internal/diagnosis/kinds internal/diagnosis/cause internal/diagnosis/sentence internal/text/quote",
	"internal/layout": "kv internal/layout/... internal/text/deepjson",
	"internal/text":   "internal/text/...",
	"internal/sys":    "kv internal/sys/... internal/storage/vfs",

	// Below kv: storage, state and replication.
	"internal/storage":       helpers + "kv internal/storage/...",
	"internal/cluster":       helpers + "internal/cluster/channel",
	"internal/state":         "kv",
	"internal/state/auth":    "kv internal/layout/trust",
	"internal/state/machine": "kv internal/layout/... internal/state/... internal/sys/bounds internal/sys/resources",
	"internal/replica":       helpers + "internal/cluster/transport internal/replica/... internal/storage/...",
	"internal/journal":       helpers + "kv internal/layout/... internal/state/... internal/storage/vfs",
	"internal/backup": helpers + "kv observe internal/backup/... internal/journal internal/replica internal/replica/core " +
		"internal/state/... internal/layout/... internal/storage/...",
	"internal/member": helpers + "kv observe internal/layout/... internal/member/... internal/cluster/... " +
		"internal/keys/clusterclock internal/keys/wiring internal/journal internal/replica internal/state/... internal/storage/... " +
		"internal/diagnosis/doctor internal/keys/localfault",
	"internal/member/leader": "kv internal/replica internal/state/machine internal/sys/attempts internal/sys/backoff internal/sys/bounds",
	"internal/member/writepath": "kv observe internal/member/events internal/member/leader/consistency internal/replica " +
		"internal/state/machine internal/storage/memberfile internal/storage/wal",
	"internal/member/lifecycle": helpers + "kv internal/cluster/transport internal/member/contacts internal/member/membership " +
		"internal/member/peercall internal/member/reports internal/member/writepath internal/replica internal/state/machine " +
		"internal/storage/...",

	// The deterministic part of replication; see also withoutIO.
	"internal/replica/core": "internal/cluster/channel internal/replica/detector internal/storage/raftlog internal/sys/backoff " +
		"internal/sys/bounds",
	"internal/replica/detector": "internal/sys/backoff",

	// The diagnosis. Package kv imports kinds, cause and sentence, so they cannot import kv.
	"internal/diagnosis": helpers + "kv",
	"internal/diagnosis/doctor": helpers + "kv internal/diagnosis/ranking internal/diagnosis/released internal/cluster/... " +
		"internal/keys/wiring internal/layout/... internal/member/... internal/state/... internal/storage/...",
	"internal/diagnosis/clients":   anyStore + "internal/api/wire",
	"internal/diagnosis/workloads": anyStore + "coord service",
	"internal/diagnosis/startnote": helpers + "internal/backup",

	// Above kv: features for any store.
	"internal/keys":           anyStore,
	"internal/config":         anyStore + "service internal/config/... internal/storage/vfs",
	"internal/registry":       anyStore + "service internal/registry/... internal/api/dnsapi internal/sys/attempts",
	"internal/backup/migrate": anyStore + "internal/backup/migrate/...",
	"config":                  anyStore + "internal/config/lastgood",
	"coord":                   anyStore,
	"history":                 anyStore,
	"schema":                  "kv internal/config/keyschema internal/layout/keyclass",
	"service":                 anyStore + "service internal/registry/target",

	// The API packages, the client and the server form the layer above package kv. The API packages
	// must not import each other.
	"internal/api":      anyStore + "coord history service",
	"internal/api/gate": anyStore + "internal/api/oidc",
	"internal/api/etcdapi": anyStore + "internal/api/etcdapi/... internal/api/extension internal/api/gate internal/api/grpcwrap " +
		"internal/api/requestbody internal/api/wire internal/backup/migrate/etcdfile internal/server/grpcwire/flat",
	"internal/api/httpapi": anyStore + "coord history service internal/api/httpapi internal/api/wire " +
		"internal/api/oidc internal/api/requestbody internal/setup/certs internal/setup/invitation",
	"client": anyStore + "internal/api/extension internal/api/wire internal/setup/certs internal/setup/jwtsource " +
		"internal/setup/profile internal/diagnosis/released internal/api/clockdiff",
	"internal/telemetry": helpers + "kv observe internal/telemetry/... internal/api/grpcwrap",
	"internal/server": anyStore + "observe api internal/api/... internal/server/... internal/setup/certs internal/state/auth " +
		"internal/telemetry/metrics internal/diagnosis/clients",
	"server": anyStore + "internal/api/... internal/server/... internal/setup/certs internal/telemetry/metrics " +
		"internal/diagnosis/workloads",

	// Allowed imports of the top-level packages, which combine a member with its APIs. CLI commands
	// may use the HTTP API only through package client.
	".": "kv observe internal/api/dnsapi internal/cluster/secret internal/keys/wiring internal/layout/... " +
		"internal/member/... internal/registry internal/sys/logqueue",
	"examples":    ". embedded",
	"embedded":    helpers + ". kv observe internal/daemon/... internal/input/usererr",
	"concordtest": ". kv internal/cluster/memnet internal/storage/vfs internal/member/testhooks",
	"api":         "kv internal/api/httpapi/... internal/api/wire internal/keys/wiring internal/member",
	"internal/setup": helpers + "kv client internal/setup/... internal/api/wire internal/backup internal/cluster/secret " +
		"internal/layout/trust internal/member/keyhost internal/storage/...",
	"internal/input": helpers + "kv internal/input/... internal/config/keyfiles",
	"internal/daemon": helpers + ". kv client schema server internal/daemon/... internal/input/... internal/backup/... internal/setup/... " +
		"internal/cluster/discovery internal/config/configfile internal/layout/revokedkey internal/member " +
		"internal/member/peercall internal/server/pages internal/telemetry/tracing internal/diagnosis/startnote",
	"internal/cli": anyStore + ". client coord docs history schema service server internal/cli/... internal/config/... " +
		"internal/setup/... internal/api/dnsapi internal/api/wire internal/backup/... internal/cluster/discovery internal/cluster/secret " +
		"internal/daemon/... internal/input/... internal/member internal/registry/target internal/storage/vfs internal/telemetry/tracing " +
		"internal/diagnosis/released internal/diagnosis/startnote internal/api/clockdiff",
	"cmd/concord": "internal/cli",
}

// matches reports whether a package matches an element of a list in mayImport.
func matches(dir, pattern string) bool {
	parent, nested := strings.CutSuffix(pattern, "/...")
	return dir == parent || nested && inDirectory(dir, parent)
}

func inDirectory(dir, parent string) bool {
	return dir == parent || strings.HasPrefix(dir, parent+"/")
}

// allowedImports returns the entry of mayImport that applies to a package.
func allowedImports(dir string) (allowed []string, ok bool) {
	for row := dir; ; row = path.Dir(row) {
		if list, ok := mayImport[row]; ok && (row != "." || dir == ".") {
			return strings.Fields(list), true
		}
		if row == "." {
			return nil, false
		}
	}
}

func checkImports(t *tree) []finding {
	var out []finding
	for dir, files := range t.packages() {
		if inDirectory(dir, "test") {
			continue
		}
		allowed, ok := allowedImports(dir)
		if !ok {
			out = append(out, finding{files[0].path, 1, "package " + dir + " is not in the table mayImport; add its directory"})
			continue
		}
		for _, f := range files {
			for _, spec := range f.syntax.Imports {
				target, ours := ownImport(spec.Path.Value)
				if ours && !slices.ContainsFunc(allowed, func(pattern string) bool { return matches(target, pattern) }) {
					out = append(out, t.at(f, spec, "package %s may not import %s", dir, target))
				}
			}
		}
	}
	return out
}

// ownImport returns the directory of an imported package if it belongs to this module.
func ownImport(quoted string) (dir string, ok bool) {
	name, err := strconv.Unquote(quoted)
	if err != nil {
		return "", false
	}
	if name == module {
		return ".", true
	}
	return strings.CutPrefix(name, module+"/")
}

// standardOnly lists packages that may import only the standard library and this module.
// Programs can then embed them without dependencies, and reviewers can read all their code.
var standardOnly = []string{
	"kv", "observe", "coord", "config", "service", "kv/kvtest", "internal/cluster/transport", "internal/cluster/bootstrap",
	"internal/keys/keymirror", "internal/keys/pager", "internal/keys/retry",
}

// checkStandardOnly reports imports of other modules in packages that must not have dependencies.
func checkStandardOnly(t *tree) []finding {
	var out []finding
	for _, f := range t.files {
		if f.test || !slices.Contains(standardOnly, f.dir) {
			continue
		}
		for _, spec := range f.syntax.Imports {
			name, _ := strconv.Unquote(spec.Path.Value)
			if _, ours := ownImport(spec.Path.Value); !ours && strings.Contains(strings.Split(name, "/")[0], ".") {
				out = append(out, t.at(f, spec, "package %s may import only the standard library, not %s", f.dir, name))
			}
		}
	}
	return out
}

// emptyNames are package names that do not describe a purpose.
var emptyNames = []string{"util", "utils", "common", "helper", "helpers", "misc", "shared", "base"}

// checkPackageNames reports packages whose name does not describe their purpose.
func checkPackageNames(t *tree) []finding {
	var out []finding
	for dir, files := range t.packages() {
		if slices.Contains(emptyNames, path.Base(dir)) || slices.Contains(emptyNames, files[0].syntax.Name.Name) {
			out = append(out, finding{files[0].path, 1, "the package name does not describe the purpose of the package"})
		}
	}
	return out
}

var commandConstructor = regexp.MustCompile(`(?m)^func New\w*Command\(`)

// checkCommandImports reports packages in internal/cli that import another package that defines CLI
// commands. Only package cli itself may import such packages, to build the command tree.
func checkCommandImports(t *tree) (out []finding) {
	packages := t.packages()
	hasCommand := func(f *file) bool { return commandConstructor.Match(f.source) }
	for _, f := range t.files {
		if f.test || !strings.HasPrefix(f.dir, "internal/cli/") {
			continue
		}
		for _, spec := range f.syntax.Imports {
			if target, _ := ownImport(spec.Path.Value); inDirectory(target, "internal/cli") && slices.ContainsFunc(packages[target], hasCommand) {
				out = append(out, t.at(f, spec, "package %s contains commands; move the shared code to a package without commands", target))
			}
		}
	}
	return out
}
