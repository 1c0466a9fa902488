package lint

import (
	"path"
	"regexp"
	"slices"
	"strconv"
	"strings"
)

// mayImport maps a directory to the directories of this module that its packages may import.
// An entry also applies to subdirectories without an entry of their own. Tests, and the
// packages in test, may import all packages.
var mayImport = map[string]string{
	// Shared types.
	"observe":   "",
	"kv":        "observe",
	"kv/kvtest": "kv",

	// These packages access the user's text files, child processes and the operating system.
	"internal/text/textfile":     "",
	"internal/config/configfile": "kv internal/layout/applyrecord internal/config/configfile internal/keys/pager internal/keys/retry internal/text/textfile internal/text/strictjson",
	"internal/text/strictjson":   "internal/text/textfile",
	"internal/sys/atomicfile":    "internal/storage/vfs",
	"internal/config/keyfiles":   "kv internal/sys/atomicfile internal/config/configfile",
	"internal/sys/childprocess":  "",
	"internal/text/spelling":     "",
	"internal/config/keyschema":  "",
	"internal/sys/envvar":        "",
	"internal/text/duration":     "",
	"internal/text/pasttime":     "internal/text/duration",
	"internal/sys/resources":     "",
	"internal/sys/wakeup":        "",
	"internal/sys/stack":         "",

	// Storage, state and replication. These packages must not import those in the groups below.
	"internal/storage":          "internal/storage/vfs",
	"internal/storage/datadir":  "kv internal/storage",
	"internal/member/testhooks": "internal/storage/vfs",
	"internal/cluster":          "internal/text/textfile",
	"internal/state":            "kv",
	"internal/state/machine":    "kv internal/state",
	"internal/replica":          "internal/sys/wakeup internal/cluster/transport internal/storage",
	"internal/journal":          "kv internal/layout/keyclass internal/state internal/storage/vfs",
	"internal/backup":           "kv internal/journal internal/replica internal/state/machine internal/storage internal/sys/atomicfile",

	// Scheduled backups. Only the program links them.
	"internal/backup/archive":     "internal/text/textfile",
	"internal/backup/destination": "internal/storage/vfs internal/text/textfile internal/sys/atomicfile",
	"internal/backup/series":      "kv internal/backup internal/storage/wal",
	"internal/backup/schedule":    "kv observe internal/sys/wakeup internal/backup internal/storage",

	// A member.
	"internal/member/leader": "kv",
	"internal/member": "kv observe internal/sys/wakeup internal/cluster internal/journal internal/member/leader internal/member " +
		"internal/layout/servicekey internal/replica internal/state internal/storage internal/member/testhooks internal/text/textfile",
	"internal/member/contacts":         "kv internal/sys/wakeup internal/cluster internal/replica internal/state/machine internal/storage",
	"internal/member/events":           "kv observe internal/replica internal/state/machine internal/storage",
	"internal/member/backups":          "kv observe internal/member/events internal/member/stats internal/replica internal/state internal/storage",
	"internal/member/leader/autopilot": "kv internal/state/machine",
	"internal/member/keyhost":          "kv internal/state/machine",
	"internal/member/levels":           "kv internal/state/machine",
	"internal/member/memlimit":         "kv internal/sys/resources",
	"internal/member/password":         "kv",
	"internal/member/peertls":          "",
	"internal/member/rules":            "kv internal/state/machine",
	"internal/member/stats":            "kv internal/replica internal/storage/snapshot",
	"internal/member/watch":            "kv observe internal/sys/stack internal/state",
	".":                                "kv observe internal/api/dnsapi internal/cluster/secret internal/member internal/registry",

	// Packages for any kv.Store.
	"internal/layout/lockkey":  "kv",
	"internal/keys/retry":      "kv",
	"internal/keys/pager":      "kv internal/keys/retry",
	"internal/keys/keymirror":  "kv internal/keys/pager internal/keys/retry",
	"internal/config/lastgood": "kv internal/sys/atomicfile internal/keys/keymirror internal/keys/retry internal/storage/vfs",
	"internal/cli/bench":       "kv internal/keys/retry",
	"internal/keys/filter":     "kv internal/keys/pager internal/text/spelling",
	"internal/backup/migrate":  "kv internal/backup/migrate/etcdfile internal/keys/pager internal/keys/retry internal/keys/schemaplan",
	"internal/keys/schemaplan": "kv",
	"schema":                   "kv internal/config/keyschema",
	"config":                   "internal/text/duration kv internal/keys/keymirror internal/keys/retry internal/text/textfile internal/config/lastgood",
	"coord":                    "kv internal/layout/keyclass internal/layout/lockkey internal/keys/pager internal/keys/retry",

	// History and undo.
	"internal/member/journaling": "kv internal/sys/wakeup internal/journal internal/member/stats internal/replica " +
		"internal/state/machine internal/storage/vfs",
	"internal/layout/applyrecord": "kv",
	"history":                     "kv internal/layout/applyrecord internal/layout/keyclass internal/keys/pager internal/keys/retry internal/keys/schemaplan",
	"internal/layout/keyclass":    "kv internal/layout/lockkey internal/layout/servicekey",

	// Service discovery. These packages access a member only through package kv and one interface.
	"internal/layout/servicekey": "kv",
	"internal/registry/target":   "kv",
	"service": "internal/text/duration kv service internal/keys/keymirror internal/keys/pager internal/layout/servicekey " +
		"internal/registry/target internal/keys/retry internal/layout/keyclass",
	"internal/registry": "kv service internal/api/dnsapi internal/sys/resources internal/keys/keymirror internal/registry internal/keys/retry",

	// Templates.
	"internal/config/render": "kv service internal/config/configfile internal/keys/keymirror internal/layout/servicekey internal/text/textfile internal/text/strictjson",

	// APIs. They use a member only through kv, and do not import each other.
	"api":                    "",
	"api/internal/generate":  "kv internal/api/httpapi internal/api/wire internal/member",
	"internal/api/extension": "",
	"internal/api/grpcwrap":  "",
	"internal/api/gate":      "internal/text/duration internal/keys/retry kv",
	"internal/api/wire":      "kv coord history service internal/layout/keyclass",
	"internal/api/dnsapi":    "internal/keys/retry",
	"internal/api/etcdapi": "kv internal/api/etcdapi internal/api/extension internal/api/gate internal/api/grpcwrap internal/api/wire " +
		"internal/keys/filter internal/backup/migrate/etcdfile internal/keys/pager internal/server/grpcwire/flat internal/sys/stack",
	"internal/api/httpapi": "internal/text/duration kv coord service internal/api/httpapi internal/api/wire internal/keys/filter " +
		"internal/layout/keyclass internal/layout/lockkey internal/layout/servicekey internal/keys/pager internal/keys/retry " +
		"history internal/text/pasttime internal/text/spelling internal/text/textfile internal/text/strictjson",
	"internal/api/httpapi/authapi": "kv internal/api/httpapi internal/api/wire internal/setup/invitation",
	"internal/api/httpapi/joinapi": "kv internal/api/httpapi internal/api/wire internal/setup/certs internal/setup/invitation",
	"client": "internal/sys/envvar " +
		"kv internal/setup/certs internal/setup/profile internal/api/extension internal/api/wire internal/keys/filter " +
		"internal/keys/keymirror internal/keys/pager internal/keys/retry",

	// The server.
	"internal/server/console":   "internal/api/httpapi",
	"internal/telemetry":        "kv observe internal/api/grpcwrap internal/sys/resources",
	"internal/telemetry/docgen": "internal/telemetry/metrics",
	"internal/server": "internal/sys/cmdline internal/sys/stack " +
		"kv observe api internal/sys/wakeup internal/api internal/server/console internal/sys/resources internal/keys/retry " +
		"internal/server internal/state/auth internal/telemetry/metrics",
	"server": "kv internal/api internal/server internal/telemetry/metrics",

	// Programs. Commands use the HTTP API only through package client.
	"internal/setup/invitation": "kv",
	"internal/sys/cmdline":      "kv",
	"internal/setup/profile":    "internal/sys/envvar kv internal/setup/certs internal/text/textfile internal/sys/atomicfile internal/storage/datadir",
	"internal/setup/rotation": "kv internal/sys/atomicfile internal/setup/certs internal/cluster/secret internal/member/keyhost internal/setup/profile " +
		"internal/storage/vfs internal/text/textfile",
	"internal/setup": "kv client internal/api/wire internal/backup internal/setup/certs internal/setup/invitation internal/setup/profile " +
		"internal/storage internal/text/textfile internal/sys/atomicfile",
	"internal/setup/certs": "internal/storage/vfs internal/text/textfile internal/sys/atomicfile",
	"internal/cli": "internal/sys/cmdline internal/sys/envvar internal/server/pages schema internal/config/keyschema " +
		"internal/text/duration . kv client coord history service server internal/keys/filter internal/text/pasttime " +
		"internal/sys/wakeup internal/api/dnsapi internal/api/wire internal/backup internal/cli/bench " +
		"internal/cluster/discovery internal/cluster/secret internal/setup/invitation internal/setup/profile internal/setup/rotation internal/setup " +
		"internal/setup/certs internal/sys/childprocess internal/cli internal/config/lastgood internal/config/configfile internal/keys/keymirror internal/member internal/backup/migrate " +
		"internal/keys/pager internal/layout/servicekey internal/registry/target internal/keys/retry " +
		"internal/layout/keyclass internal/config/render internal/text/spelling internal/telemetry/tracing internal/text/textfile internal/sys/atomicfile internal/config/keyfiles",
	"cmd/concord": "internal/cli",
	"concordtest": ". kv internal/storage/vfs internal/member/testhooks",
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
				if ours && !slices.ContainsFunc(allowed, func(parent string) bool { return inDirectory(target, parent) }) {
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

// checkCommandImports reports imports of a package with commands. Only package cli assembles them.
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
