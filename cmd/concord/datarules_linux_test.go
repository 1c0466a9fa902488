package main

import (
	"bytes"
	"io/fs"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/spf13/cobra"

	"github.com/concord-kv/concord/internal/cli"
	"github.com/concord-kv/concord/internal/cli/cmdutil"
	"github.com/concord-kv/concord/internal/keys/pager"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/test/harness/need"
)

// ownershipCase runs a command next to data that do not belong to it. changed lists all existing
// keys and files (./PATH) that the command deletes or replaces.
type ownershipCase struct{ setup, command, changed string }

// bystanders exist in each case. Their names are similar to those in the commands.
const bystanders = `printf '{"key":"%s","value":"0"}\n' a a/x a/y a0 ab/x | concord load -
mkdir dir; echo 0 | tee file dir/file dir/ca.key > dir/.hidden; echo 'x: 1' > x.yaml; echo 'n: 1' > n.yaml; echo '{{key "a"}}!' > t.tmpl
`

// ownershipCases contains the commands that delete or replace keys or files.
var ownershipCases = map[string][]ownershipCase{
	"put":  {{"", "put a 1", "a"}, {"", "put a 1 --if-absent", ""}},
	"edit": {{"", "edit a", "a"}},
	"txn":  {{`printf '\ndel a/x\n\n' > txn`, "txn txn", "a/x"}},
	"del": {
		{"", "del a", "a"}, {"", "del a/ --prefix", "a/x a/y"}, {"", "del '' --prefix", ""}, {"", "del a/x --to a/y", "a/x"},
		{"", "del --all", "a a/x a/y a0 ab/x"},
	},
	"cp": {
		{"", "cp a a0", ""}, {"concord put a 1", "cp a a0", ""}, {"concord put a 1", "cp a a0 --yes", "a0"},
		{"", "cp --prefix ab/ a/ --yes", ""}, {"", "cp --prefix ab/ a/ --delete", "a/y"}, {"", "cp --prefix none/ a/ --delete --yes", ""},
	},
	"mv": {{"", "mv a new", "a"}, {"", "mv --prefix a/ new/", "a/x a/y"}, {"concord put a 1", "mv a a0", ""}},
	"apply": {
		{"", "apply -f x.yaml --prefix a/ --prune", "a/x"}, {"", "apply -f n.yaml --prefix a/ --prune --adopt", ""},
		{"concord apply -f x.yaml --prefix a/", "apply -f n.yaml --prefix a/ --prune", "_concord/apply/a/"},
		{"concord apply -f x.yaml --prefix a/ --adopt", "apply -f n.yaml --prefix a/ --prune", "_concord/apply/a/ a/x"},
		{"concord apply -f x.yaml --prefix a/ --adopt", "apply -f x.yaml -f n.yaml --prefix a/ --prune", "_concord/apply/a/"},
		{"concord apply -f x.yaml --prefix a/ --adopt; concord put a/x 2", "apply -f n.yaml --prefix a/ --prune", "_concord/apply/a/"},
		{"concord apply -f n.yaml --prefix a/ --name c", "apply -f x.yaml --prefix b/ --name c --prune", "_concord/apply/c"},
	},
	"load": {
		{`echo '{"key":"x","value":"1"}' > l`, "load l --add-prefix a/", "a/x"},
		{`concord apply -f n.yaml; echo '[{"key":"_concord/apply/","flags":0}]' > l`, "load l", ""},
	},
	"import etcd": {
		{"concord put a/x 1 --endpoints $OTHER", "import etcd --from $OTHER --prefix a/", "a/x"},
		{"concord put a/x 1 --endpoints $OTHER", "import etcd --from $OTHER --prefix a/ --delete", "a/x a/y"},
		{"concord put a/x 1 --endpoints $OTHER; concord apply -f n.yaml", "import etcd --from $OTHER --delete", "a a/x a/y a0 ab/x n"},
	},
	"import consul": {
		{"concord apply -f n.yaml", "import consul $CONSUL", "a/x"},
		{"concord lease grant 1h --id 8; concord put a/lock 1 --lease 8", "import consul $CONSUL --prefix a/ --delete", "a/x a/y"},
		{"concord apply -f n.yaml", "import consul $CONSUL --delete", "a a/x a/y a0 ab/x n"},
		{"", "import consul $CONSUL --prefix '' --delete", ""}, {"", "import consul $CONSUL --prefix / --delete", ""},
	},
	"dump": {{"", "dump dir --prefix a/", ""}, {"", "dump file --prefix a/", ""}, {"rm dir/[cf]*; concord put a/.hidden 1", "dump dir --prefix a/", ""}},
	"run": {
		{"", "run --prefix a/ --cache file -- true", ""},
		{"concord run --prefix a/ --files new -- true; concord del a/y", "run --prefix a/ --files new --check 'false {}' -- true", ""},
		{"", "run --prefix a/ --files dir -- true", ""}, {"concord put a/../file 1", "run --prefix a/ --files new -- true", ""},
		{"concord run --prefix a/ --files new -- true; concord del a/y", "run --prefix a/ --files new -- true", "./new/.concord-revision ./new/y"},
		{"concord run --prefix a/ --files new -- true", "run --prefix a/ --files new -- concord run --prefix ab/ --files new -- true", ""},
		{"concord run --prefix a/ --files new -- true; ln -sf ../file new/x; ln -s ../dir new/d", "run --prefix a/ --files new --mode 644 -- true", "./new/.concord-run"},
	},
	"template": {
		{"", "template t.tmpl new --once --cache file", ""},
		{"", "template t.tmpl file --once", "./file"}, {"", "template t.tmpl file --dry-run --check 'true {}'", ""},
		{"", "template t.tmpl file --once --check 'false {}'", ""}, {"", "template file t.tmpl --once", ""}, {"", "template file ./file --once", ""},
	},
	"undo": {
		{"concord cluster history --enable; concord put a/x 1 2>&1 | tr -dc 0-9 > rev; concord put a/y 1", "undo $(cat rev) --yes", "a/x"},
		{"concord cluster history --enable; concord put a/x 1 2>&1 | tr -dc 0-9 > rev; concord put a/x 2", "undo $(cat rev) --yes", ""},
		{"concord put a 1 2>&1 | tr -dc 0-9 > rev; concord put a/x 1; concord put ab/x 1", "undo --rev $(cat rev) --prefix a/ --yes", "a/x"},
	},
	"bench":       {{"", "bench put --prefix a/ --keys 100 --clients 1 --duration 10ms", ""}},
	"queue work":  {{"", "queue work a --until-empty -- true", ""}},
	"queue retry": {{"", "queue retry a --all", ""}},
	"queue rm": {{
		"for id in A AB; do concord put a/jobs/0000000000000001-$id-0 1; done", "queue rm a A", "a/jobs/0000000000000001-A-0",
	}},
	"login":        {{"", "login --yes", ""}},
	"profile rm":   {{"concord login --yes || true", "profile rm ../../../file", ""}},
	"lease revoke": {{"concord lease grant 1h --id 7; concord put a/x 1 --lease 7", "lease revoke 7", "a/x"}},
	"lock":         {{"", "lock a --try -- true", ""}},
	"lock break":   {{"", "lock break a --yes", ""}},
	"elect":        {{"", "elect b -- true", ""}},
	"service register": {
		{"concord service register web --id i1 --port 1 --ttl 1h", "service register web --id i --port 2 --ttl 1h", ""},
	},
	"service run": {{"concord service register web --id i --port 1 --ttl 1h", "service run web --id i --port 1 --drain 0 -- false", ""}},
	"service deregister": {{
		"for id in i i1 i/health; do concord service register web --id $id --port 1 --ttl 1h; done", "service deregister web i", "_concord/services/web/i",
	}},
	"service forget": {{
		"concord service register web --id i --port 1 --ttl 1h; for name in web web2; do concord put _concord/services/$name/j/crash/health {}; done",
		"service forget web", "_concord/services/web/j/crash/health",
	}},
	"backup create":   {{"", "backup create file", ""}, {"", "backup create dir", ""}},
	"backup restore":  {{"concord backup create b", "backup restore b --data-dir dir", ""}},
	"cluster recover": {{"", "cluster recover dir --yes", ""}},
	"secret":          {{"", "secret file", ""}},
	"init":            {{"", "init dir --host 127.0.0.1", ""}},
	"tls ca":          {{"", "tls ca --dir dir", ""}},
	"tls client":      {{"concord tls ca --dir ca", "tls client ca --dir ca --renew", ""}},
	"tls server":      {{"concord tls ca --dir ca", "tls server ca --dir ca --host 127.0.0.1 --renew", ""}},
}

// keepData contains the other commands, and groups of commands. They delete or replace no keys and
// no files of the user.
var keepData = strings.Split("alarm,auth,quota,schema,backup dump,backup ls,backup schedule,backup verify,"+
	"can,check,cluster add,cluster autopilot,cluster discover,cluster leave,"+
	"cluster members,cluster move-leader,cluster promote,cluster reads,cluster remove,cluster status,compact,completion,defrag,dns,du,find,"+
	"get,help,logout,lease grant,lease keep-alive,lease ls,lease ttl,lock ls,log-level,ls,role,service disable,service enable,service ls,"+
	"service watch,issuer,token,top,user,version,wait,watch,__commands,commands,connection,exit-codes,cluster retention,cluster level,cluster leases,cluster secret-keys,cluster demote,"+
	"audit,blame,cluster history,cluster invite,diff,history,join,profile export,profile ls,profile show,purge,queue add,queue ls,"+
	"cluster rotate-keys,cluster token,readers,doctor,pod,"+ // test/kubernetes checks the generations of a pod
	"manual,serve,dev,etcd", ",") // the script straydata.txtar tests the data directory of a member

func TestOwnershipTableIsComplete(t *testing.T) {
	var visit func(cmd *cobra.Command)
	visit = func(cmd *cobra.Command) {
		name := strings.TrimPrefix(cmd.CommandPath(), "concord ")
		if slices.Contains(keepData, name) {
			return
		}
		if !cmd.HasSubCommands() && ownershipCases[name] == nil {
			t.Errorf("add 'concord %s' to ownershipCases if it deletes or replaces keys or files, otherwise to keepData", name)
		}
		for _, sub := range cmd.Commands() {
			visit(sub)
		}
	}
	visit(cli.NewRootCommand(cmdutil.Streams{}))
}

// shell runs commands in a directory, with one member.
type shell struct {
	t      *testing.T
	server *signalServer
	dir    string
	env    []string
}

// newShell deletes all keys of the server.
func newShell(t *testing.T, server *signalServer, env ...string) *shell {
	if _, err := kv.DeleteRange(t.Context(), server.node, kv.Op{Key: []byte{0}, End: []byte{0}}); err != nil {
		t.Fatal(err)
	}
	dir := t.TempDir()
	return &shell{t, server, dir, append(env, "PATH="+os.Getenv("PATH"), raceOptions+"="+os.Getenv(raceOptions), "HOME="+dir,
		"CONCORD_ENDPOINTS="+server.addr, "VISUAL=echo 1 >")}
}

func (s *shell) run(script string) ([]byte, error) {
	cmd := exec.CommandContext(s.t.Context(), "sh", "-ec", script)
	cmd.Dir, cmd.Env = s.dir, s.env
	return cmd.CombinedOutput()
}

// keys returns the values of the keys with a prefix, by the rest of their names.
func (s *shell) keys(prefix string) map[string]string {
	res, err := s.server.node.Range(s.t.Context(), pager.Prefix(prefix))
	if err != nil {
		s.t.Fatal(err)
	}
	values := map[string]string{}
	for _, k := range res.KVs {
		values[string(k.Key[len(prefix):])] = string(k.Value)
	}
	return values
}

// data returns the values of all keys, and the content of all regular files.
func (s *shell) data() map[string]string {
	all := s.keys("")
	err := fs.WalkDir(os.DirFS(s.dir), ".", func(path string, d fs.DirEntry, err error) error {
		if err != nil || !d.Type().IsRegular() {
			return err
		}
		content, err := os.ReadFile(filepath.Join(s.dir, path))
		all["./"+path] = string(content)
		return err
	})
	if err != nil {
		s.t.Fatal(err)
	}
	return all
}

// TestCommandsChangeOnlyTheirData checks that a command deletes or replaces only data that belong
// to it.
func TestCommandsChangeOnlyTheirData(t *testing.T) {
	need.Long(t)
	t.Parallel()
	server := startSignalServer(t)
	env := []string{
		"OTHER=" + startSignalServer(t).addr, "CONSUL=" + startConsul(t, `[{"Key":"a/x","Value":"MQ=="},{"Key":"_concord/apply/"}]`),
	}
	mistyped := regexp.MustCompile(`unknown (flag|command)|missing argument`)
	for _, name := range slices.Sorted(maps.Keys(ownershipCases)) {
		t.Run(name, func(t *testing.T) {
			for _, c := range ownershipCases[name] {
				s := newShell(t, server, env...)
				if out, err := s.run(bystanders + c.setup); err != nil {
					t.Fatalf("%s: %v\n%s", c.setup, err, out)
				}
				before := s.data()
				out, _ := s.run("concord " + c.command) // it can refuse
				after := s.data()
				maps.DeleteFunc(before, func(name, old string) bool { now, exists := after[name]; return exists && now == old })
				if got := strings.Join(slices.Sorted(maps.Keys(before)), " "); got != c.changed || mistyped.Match(out) {
					t.Errorf("concord %s has changed %q, want %q\n%s", c.command, got, c.changed, out)
				}
			}
		})
	}
}

// fileFormats contains, for each format of 'concord dump', the command that reads the file f. The
// format "" is a directory. The parsers have their own table, with values in each position of a
// file: TestValuesInAllPositions.
var fileFormats = map[string]struct {
	read   string
	binary bool // the format can store bytes that are not text
}{
	"": {"apply -f f --prefix out/", true}, "jsonl": {"load f --add-prefix out/", true}, "yaml": {"apply -f f --format yaml --prefix out/", true},
	"json": {"apply -f f --format json --prefix out/", false}, "toml": {"apply -f f --format toml --prefix out/", false},
	"env": {"apply -f f --format env --prefix out/", false}, "properties": {"apply -f f --format properties --prefix out/", false},
}

// TestValuesSurviveFiles checks that values arrive unchanged after a dump, or that the dump fails.
func TestValuesSurviveFiles(t *testing.T) {
	need.Long(t)
	t.Parallel()
	server := startSignalServer(t)
	out, err := newShell(t, server).run("concord __complete dump -o '' 2>/dev/null | grep -v '^:'")
	formats := append(strings.Fields(string(out)), "")
	slices.Sort(formats)
	if err != nil || !slices.Equal(formats, slices.Sorted(maps.Keys(fileFormats))) {
		t.Fatalf("dump has the formats %q, %v; add new ones to fileFormats", formats, err)
	}
	texts := []string{
		"", " a ", "a\r\nb\r", "\n", "\uFEFFa", "\u00a0", "“a”", "#a", "// a", "/* a */", `a\`, `\u00e9`, "'\"`$a", "{{ a }}", "😀", "\u0085\u2028",
		"null", "no", "0644", "1e3", "18446744073709551617", "[1,]", "a\n#---\nb", "a\n---\nb",
	}
	for format, f := range fileFormats {
		for _, values := range [][]string{texts, {"\xff", "\x00"}} {
			s := newShell(t, server)
			for i, value := range values {
				if _, err := kv.Put(t.Context(), server.node, "in/"+string(rune('a'+i)), value); err != nil {
					t.Fatal(err)
				}
			}
			dump, copied := "concord dump --prefix in/ -o "+format+" > f", "out/"
			if format == "" {
				dump = "concord dump --prefix in/ f"
			} else if format == "jsonl" {
				copied = "out/in/"
			}
			out, err := s.run(dump + "; concord " + f.read)
			if refused := err != nil && bytes.Contains(out, []byte("cannot represent")); refused && !f.binary && values[0] == "\xff" {
				continue
			}
			if got, want := s.keys(copied), s.keys("in/"); err != nil || !maps.Equal(got, want) {
				t.Errorf("format %q: got %q, %v; want %q\n%s", format, got, err, want, out)
			}
		}
	}
}
