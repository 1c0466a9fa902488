package main

import (
	"bytes"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/concord-kv/concord/internal/cli"
	"github.com/concord-kv/concord/internal/cli/cmdutil"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/test/harness/need"
)

// valueCommands contains a script for each command that transfers values. The file v contains a
// value, and so does the key k since revision $REV. The key old had this value before revision
// $CHANGE. Each script prints the value.
var valueCommands = map[string]string{
	"put":           "concord put p - < v; concord get p -o raw",
	"cp":            "concord cp k copy --yes > plan; concord get copy -o raw",
	"mv":            "concord put from - < v; concord mv from to --yes > plan; concord get to -o raw",
	"get":           "concord get k -o json",
	"del":           "concord put d - < v; concord del d --prev -o json",
	"txn":           `printf '\nget k\n\n' | concord txn -o json`,
	"find":          "concord find --prefix k 'version > 0' -o jsonl",
	"watch":         "concord watch k --rev $REV --limit 1 --exec cat",
	"wait":          "concord wait k -o raw",
	"edit":          "VISUAL=cat concord edit k",
	"run":           "concord put r/f - < v; concord run --prefix r/ --files files -- cat files/f",
	"template":      `printf '{{key "k"}}' > t.tmpl; concord template t.tmpl out --once; cat out`,
	"queue add":     "concord queue add a - < v > id; concord get --prefix a/jobs/ -o json",
	"queue ls":      "concord queue add l - < v > id; concord queue ls l -o json",
	"queue work":    "concord queue add w - < v > id; concord queue work w --until-empty -- cat",
	"queue retry":   "concord queue add y - < v > id; concord queue work y --until-empty --max-attempts 1 -- false || true; concord queue retry y --all > n; concord queue ls y -o json",
	"queue rm":      "for id in a b; do concord queue add m --id $id - < v > id; done; concord queue rm m a > n; concord queue ls m -o json",
	"history":       "concord history k --limit 1 -o json",
	"diff":          "concord diff old --rev $((CHANGE - 1)) --to-rev $CHANGE -o json",
	"undo":          "concord undo $CHANGE --yes > plan; concord get old -o raw",
	"import consul": "concord import consul $CONSUL > summary; concord get consul -o raw",
	"import etcd":   "concord put etcd - --endpoints $OTHER < v; concord import etcd --from $OTHER > summary; concord get etcd -o raw",
}

// transferNoValues contains the other client commands, and groups of them. TestValuesSurviveFiles
// tests apply, dump and load. A backup contains the state of a member, whose hash the restore
// verifies.
var transferNoValues = strings.Split("alarm,audit,auth,bench,blame,can,cluster,compact,du,elect,issuer,lease,lock,log-level,login,ls,purge,"+
	"quota,schema,role,service,token,top,user,apply,dump,load,backup,readers,doctor", ",")

// containsValue reports whether out is the value, or is JSON that contains it as a string or in
// base64.
func containsValue(out []byte, value string) bool {
	for tokens := json.NewDecoder(bytes.NewReader(out)); ; {
		token, err := tokens.Token()
		if err != nil {
			return string(out) == value
		} else if token == value || token == base64.StdEncoding.EncodeToString([]byte(value)) {
			return true
		}
	}
}

// TestValuesSurviveCommands checks that each command passes a value on unchanged.
func TestValuesSurviveCommands(t *testing.T) {
	need.Long(t)
	t.Parallel()
	for _, name := range clientCommands(cli.NewRootCommand(cmdutil.Streams{})) {
		if valueCommands[name] == "" && !slices.Contains(transferNoValues, strings.Fields(name)[0]) {
			t.Errorf("add 'concord %s' to valueCommands if it reads or writes values, otherwise to transferNoValues", name)
		}
	}
	server, other := startSignalServer(t), startSignalServer(t)
	const text = "\uFEFF a\r\n'\"`$a\\ {{ a }} <&> \u2028😀 0644\n\n"
	for _, value := range []string{text, text + "\x00\xff"} {
		consul := startConsul(t, fmt.Sprintf(`[{"Key":"consul","Value":%q}]`, base64.StdEncoding.EncodeToString([]byte(value))))
		s := newShell(t, server, "OTHER="+other.addr, "CONSUL="+consul)
		if out, err := s.run("concord cluster history --enable"); err != nil {
			t.Fatalf("%v: %s", err, out)
		}
		put := func(key, value string) kv.Revision {
			res, err := server.node.Txn(t.Context(), kv.Txn{Success: []kv.Op{{Kind: kv.OpPut, Key: []byte(key), Value: []byte(value)}}})
			if err != nil {
				t.Fatal(err)
			}
			return res.Revision
		}
		put("old", value)
		s.env = append(s.env, fmt.Sprint("REV=", put("k", value)), fmt.Sprint("CHANGE=", put("old", "new")))
		if err := os.WriteFile(filepath.Join(s.dir, "v"), []byte(value), 0o600); err != nil {
			t.Fatal(err)
		}
		for _, name := range slices.Sorted(maps.Keys(valueCommands)) {
			// JSON has separate fields for text, and an editor accepts only text. The other
			// commands treat both alike.
			if isText := value == text; isText != (name == "edit") && !strings.Contains(valueCommands[name], "-o json") {
				continue
			}
			out, err := s.run("exec 2> errors; " + valueCommands[name])
			if err != nil || !containsValue(out, value) {
				messages, _ := os.ReadFile(filepath.Join(s.dir, "errors"))
				t.Errorf("%s: got %q and the error %v, want %q\n%s", name, out, err, value, messages)
			}
		}
	}
}

// A purge removes the old values of only the selected keys.
func TestPurgeKeepsOtherValues(t *testing.T) {
	t.Parallel()
	s := newShell(t, startSignalServer(t))
	out, err := s.run("exec 2> errors; concord cluster history --enable > log\n" + bystanders + `concord del --all > log
		concord purge a > log; concord purge a/ --prefix > log; concord history --limit 1`)
	const want = "  - a (values were purged)\n  - a/x (values were purged)\n  - a/y (values were purged)\n  - a0: 0\n  - ab/x: 0\n"
	if err != nil || !strings.HasSuffix(string(out), want) {
		t.Errorf("got %s and the error %v, want the changes\n%s", out, err, want)
	}
}
