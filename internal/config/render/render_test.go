package render

import (
	"context"
	"fmt"
	"net"
	"net/netip"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/rogpeppe/go-internal/txtar"

	"github.com/concord-kv/concord/internal/keys/keymirror"
	"github.com/concord-kv/concord/internal/keys/pager"
	"github.com/concord-kv/concord/internal/layout/servicekey"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/kv/kvtest"
	"github.com/concord-kv/concord/service"
)

func put(t testing.TB, s kv.KV, pairs ...string) {
	t.Helper()
	for i := 0; i < len(pairs); i += 2 {
		if _, err := kv.Put(context.Background(), s, pairs[i], pairs[i+1]); err != nil {
			t.Fatal(err)
		}
	}
}

func exampleStore(t testing.TB) *kvtest.Model {
	s := kvtest.NewModel(kv.Limits{})
	const down, zone = `{"state":"down"}`, `"meta":{"zone":"eu.1","rack":"7"}`
	put(t, s,
		"site/domain", "example.com", "site/allow", "10.0.0.0/8, 192.168.0.0/16\n",
		"haproxy/maxconn", "", "haproxy/timeouts/", "", "haproxy/timeouts/connect", "5s", "haproxy/timeouts/client", "30s",
		"haproxy/timeouts/old/client", "1s", "haproxy/timeouts2", "x",
		"app/name", "shop <&>", "app/db/", "", "app/db/host", "db1", "app/db/port", "5432", "overrides/db/host", "db2", "overrides/db/pool", "9",
		"docs/features.yaml", "beta: no\nregions: [eu, us]\nsince: 2026-01-02\n",
		"docs/pool.json", "\uFEFF{\"databases\": [\"orders\", \"users\"], \"clients\": 2000000}\r\n",
		"ssh/admins/ann", "a2V5LWEK", "ssh/guests/bob", "a2V5LWI=", "ssh/readme", "x", "/etcd/a", "1", "binary/a", "\xff",
		service.Prefix+"web/web-1", `{"address":"10.0.0.1","port":80,"tags":["http"],`+zone+`}`,
		service.Prefix+"web/web-2", `{"address":"10.0.0.2","port":8080,"weight":5,"tags":["http","canary"],`+zone+`}`,
		service.Prefix+"web/web-3", `{"address":"10.0.0.3","port":80}`, service.Prefix+"web/web-3/health", down,
		service.Prefix+"api/api-1", `{"address":"10.0.0.1","port":81,"tags":["http"]}`, service.Prefix+"api/api-1/health", down,
		service.Prefix+"db/db-1", `{"address":"db1.example.com","port":5432,"tags":["primary"]}`,
	)
	return s
}

func renderText(ctx context.Context, s pager.Reader, text string) (string, error) {
	parsed, err := Parse("t", []byte(text), Delimiters{})
	if err != nil {
		return "", err
	}
	out, err := parsed.Render(ctx, keymirror.NewSnapshot(s))
	return string(out), err
}

func TestExamples(t *testing.T) {
	t.Setenv("STAGE", "PROD")
	s := exampleStore(t)
	files, _ := filepath.Glob("testdata/*.txtar")
	if len(files) < 10 {
		t.Fatalf("got %d examples, want at least 10", len(files))
	}
	for _, file := range files {
		archive, err := txtar.ParseFile(file)
		if err != nil {
			t.Fatal(err)
		}
		text, want := string(archive.Files[0].Data), string(archive.Files[1].Data)
		for _, saved := range []string{text, "\uFEFF" + strings.ReplaceAll(text, "\n", "\r\n"), strings.Join(strings.Split(text, ""), "\x00") + "\x00"} {
			if got, err := renderText(t.Context(), s, saved); err != nil || got != want {
				t.Errorf("%s: got %v\n%s\nwant\n%s", file, err, got, want)
			}
		}
	}
}

func TestLineEnds(t *testing.T) {
	s := exampleStore(t)
	const response = "HTTP/1.0 503 Down\r\nServer: %s\r\n\r\nbody\n"
	for _, c := range []struct {
		text, want string
		changed    bool
	}{
		{"a\nb\n", "a\nb\n", false}, {"a\r\nb", "a\nb", true}, {"a\rb\r", "a\nb\n", true},
		{"a{{ \"\\r\" }}\r\n", "a\r\n", true},
		{"\uFEFF" + strings.Replace(response, "%s", "{{ key\r\n`/etcd/a` }}", 1), strings.Replace(response, "%s", "1", 1), false},
		{"\xff\xfea\x00\r\x00\n\x00b\x00\n\x00", "a\r\nb\n", false},
	} {
		if got, err := renderText(t.Context(), s, c.text); err != nil || got != c.want {
			t.Errorf("%q: got %q and the error %v, want %q", c.text, got, err, c.want)
		} else if parsed, _ := Parse("t", []byte(c.text), Delimiters{}); parsed.ChangedLineEnds != c.changed {
			t.Errorf("%q: got ChangedLineEnds %t, want %t", c.text, parsed.ChangedLineEnds, c.changed)
		}
	}
}

func TestFunctions(t *testing.T) {
	s := exampleStore(t)
	ref := servicekey.Ref{Service: "cache", ID: "host@1"}
	put(t, s, string(ref.InstanceKey()), `{"address":"10.0.0.1","port":80}`, string(ref.MaintenanceKey()), "{}")
	put(t, s, "routes//a", "1", "routes/b", "2", "lines/a", "\ta\nb")
	for action, want := range map[string]string{
		`key "/etcd/a"`: "1", `key "/site/domain"`: "example.com", `key "haproxy/maxconn"`: "", `keyExists ""`: "false",
		`(index (ls "/etcd") 0).Path`: "/etcd/a", `len (tree "none")`: "0", `len (service "none")`: "0",
		`(index (service "cache|maintenance") 0).Node`: "host_1", `len (service "cache")`: "0",
		`len (service "WEB|critical")`: "1", `(index (service "web") 0).ServiceMeta.missing`: "",
		`5 | subtract 2`: "3", `7 | divide 2`: "3", `7 | divide 2.0`: "3.5", `7 | modulo 4`: "3", `minimum 2 1.5`: "1.5",
		`loop "2"`: "[0 1]", `parseBool "true\n"`: "true", `parseInt ""`: "0", `parseJSON ""`: "map[]", `parseYAML ""`: "map[]",
		`parseJSON "[1048576, 0.1, 9007199254740993, 18446744073709551617, 1e999]" | toJSON`: "[1048576,0.1,9007199254740993,18446744073709551617,1e999]",
		`parseJSON "[12345678901234567890, 0.10000000000000001]" | toYAML`:                   "- 12345678901234567890\n- 0.10000000000000001",

		`(tree "/" | explode).etcd.a}} {{(tree "/" | explode).site.domain}} {{(tree "/" | explode)._concord`: "1 example.com <no value>",
		`range ls "routes"}}{{.Key}}={{.Path}} {{end`:                                                        "a=routes//a b=routes/b ",
		`range $port, $all := service "web|any" | byPort}}{{$port}}:{{len $all}} {{end`:                      "80:2 8080:1 ",
		`maximum 1.5 2000000}} {{maximum 3 0.5 | divide 2}} {{minimum 2.5 3`:                                 "2000000 1 2.5",
		`hostPort "::1" (add 1 80)}} {{hostPort "h" "80\n"`:                                                  "[::1]:81 h:80",
		`parseYAML "a: 1\n---\n# end"}} {{parseYAML "# nothing"`:                                             "map[a:1] map[]",
		`index (ls "site") 1 | toJSON`: `{"Path":"site/domain","Key":"domain","Value":"example.com","CreateIndex":2,"ModifyIndex":2,` +
			`"LockIndex":0,"Flags":0,"Session":""}`,
		`(index (ls "lines" | toYAML | parseYAML) 0).value`:               "\ta\nb",
		`regexMatch "(?m)^checks: ..$" (index (service "db") 0 | toYAML)`: "true",

		`$a := parseYAML "a: 1"}}{{$_ := mergeMapWithOverride $a (parseYAML "b: 2")}}{{$a`:                   "map[a:1 b:2]",
		`mergeMap (parseYAML "{a: no, b: 0, c: [], d: x}") (parseYAML "{a: yes, b: 1, c: [1], d: z, e: ~}")`: "map[a:true b:1 c:[1] d:x]",
		`mergeMapWithOverride (parseYAML "{p: {80: a}, q: 1}") (parseYAML "{p: {443: b}, q: ~}")`:            "map[p:map[80:a 443:b] q:<nil>]",

		`parseJSON "[1048576]" | toYAML`: "- 1048576", `printf "%.1f" (parseJSON "2")`: "2.0", `eq (parseJSON "2") 2.0`: "true",
		`parseYAML "[! 12, 12, ! yes, ! null]" | toJSON`:           `["12",12,"yes","null"]`,
		`parseYAML "{on: 18446744073709551617, b: 'no'}" | toJSON`: `{"b":"no","on":"18446744073709551617"}`,
		`tree "binary" | explode | toYAML`:                         "a: !!binary /w==", `tree "overrides" | explode | toTOML`: "[db]\nhost = 'db2'\npool = '9'",
		`in "abc" "b"`: "true", `contains 2 (loop 3)`: "true", `containsAll (split "," "a,b") (split "," "b,c,a")`: "true",
		`containsAny (split "," "") (loop 1)`: "false", `containsNone (loop 1) (loop 1)`: "false", `containsNotAll (loop 2) (loop 1)`: "true",
		`"a:1\nb" | splitToMap "\n" ":"`: "map[a:1]", `indent 1 "a\n\nb"`: " a\n\n b", `trim "!" "!a!"`: "a", `regexMatch "^a" "ab"`: "true",
		`md5sum "a"`: "0cc175b9c0f1b6a831c399e269772661", `base64URLEncode "\xff\xff"`: "__8=", `hostPort "::1" 80`: "[::1]:80",
		`hmacSHA256Hex "what do ya want for nothing?" "Jefe"`: "5bdcc146bf60754e6a042426089575c75a003f089d2739839dec58b964ec3843", // RFC 4231
	} {
		if got, err := renderText(t.Context(), s, "{{"+action+"}}"); err != nil || got != want {
			t.Errorf("%s: got %q, %v; want %q", action, got, err, want)
		}
	}
}

func TestNodesOfAServiceDiffer(t *testing.T) {
	s := kvtest.NewModel(kv.Limits{})
	for _, id := range []string{"a/b", "a@b", "a_b", "a_b_2"} {
		ref := servicekey.Ref{Service: "web", ID: id}
		put(t, s, string(ref.InstanceKey()), `{"address":"10.0.0.1","port":80}`)
	}
	const want = "a/b=a_b_3 a@b=a_b_4 a_b=a_b a_b_2=a_b_2 "
	if got, err := renderText(t.Context(), s, `{{range service "web"}}{{.ID}}={{.Node}} {{end}}`); err != nil || got != want {
		t.Errorf("got %q, %v; want %q", got, err, want)
	}
}

func TestErrors(t *testing.T) {
	s := exampleStore(t)
	put(t, s, "twice//a", "1", "twice/a", "2")
	for action, want := range map[string]string{
		`key "none"`: `the key "none" does not exist`, `key ""`: "does not exist", `safeLs "ssh/none"`: "contains no keys",
		`service "web@dc2"`: "--datacenter dc2", `service "web|pasing"`: "invalid state", `service ""`: "invalid service name",
		`tree "binary" | explode | toJSON`: "not in UTF-8", `tree "binary" | toTOML`: "not in UTF-8", `parseJSON "\"\\ud800\""`: "incomplete character",
		`parseJSON "1 2"`: "invalid character", `mustEnv "NO_SUCH_VARIABLE"`: "not set",
		`divide 0 1`: "division by zero", `multiply 4 9223372036854775807`: "more than 64 bits", `add "1" 1`: "parseInt",
		`parseJSON "{\"a\": 12345678901234567890}" | toTOML`: "TOML cannot represent the number 12345678901234567890",

		`ls ""`: "prefix is empty", `tree ""`: "prefix is empty", `tree "twice" | explode`: `both have the name "a"`,
		`service ".web"`: "invalid tag", `service "http\n.web"`: "invalid tag", `service "web@eu.west"`: "invalid tag",
		`service "web~node.example.com"`: "distances", `parseYAML "a: 1\n---\nb: 2"`: "several documents", `hostPort "h" ""`: "65535",
		`range service "web"}}{{.NodeMeta.zone}}{{end`: "use ServiceMeta", `range service "web"}}{{range .Checks}}{{end}}{{end`: "use Status",
		`range service "web"}}{{.NodeTaggedAddresses.wan}}{{end`: "use Address",
		`(index (service "web") 0).ServiceTaggedAddresses`:       "use Address",
		`range ls "site"}}{{.Session}}{{end`:                     "no flags or sessions", `range ls "site"}}{{.Flags}}{{end`: "no flags or sessions",
		`mergeMap (parseYAML "p: {a: 1}") (parseYAML "p: {80: 1}")`:                          "another type",
		`$a := parseJSON "{}"}}{{scratch.MapSet "m" "a" $a}}{{mergeMap $a (scratch.Get "m")`: "contains itself",

		`loop 1000001`: "1,000,000", `indent 1000000000 "a"`: "MiB",
		`define "a"}}{{executeTemplate "a"}}{{end}}{{executeTemplate "a"`:                        "nested calls",
		`scratch.MapSet "m" "a" 1}}{{scratch.MapSet "m" "m" (scratch.Get "m")`:                   "contains itself",
		`scratch.MapSet "m" "a" 1}}{{scratch.MapSet "m" "a/b" 1}}{{explodeMap (scratch.Get "m")`: "both a value and further levels",
		`range loop 1001}}{{keyExists (print .)}}{{end`:                                          "more than 1000",
	} {
		if got, err := renderText(t.Context(), s, "\n{{"+action+"}}"); got != "" || err == nil || !strings.Contains(err.Error(), want) ||
			!strings.HasPrefix(err.Error(), "t:2:") || len(err.Error()) > 500 {
			t.Errorf("%s: got %.100q, %.200v; want the line and %q", action, got, err, want)
		}
	}
}

// A datacenter or a namespace never leads to a default or an empty list.
func TestDatacenters(t *testing.T) {
	s := exampleStore(t)
	put(t, s, "users/ann@host", "1", "hosts@lan/a", "2")
	for _, c := range []struct{ datacenter, action, want, wantErr string }{
		{"dc1", `key "site/domain@dc1"`, "example.com", ""},
		{"dc1", `keyOrDefault "/site/domain@DC1" "x"`, "example.com", ""},
		{"dc1", `keyOrDefault "users/bob@host@dc1" "x"`, "x", ""},
		{"dc1", `keyExists "site/domain@dc1"`, "true", ""},
		{"dc1", `len (ls "app/db@dc1")}} {{len (tree "app/@dc1")}} {{len (tree "@dc1")`, "2 3 21", ""},
		{"eu.west", `keyOrDefault "site/domain@eu.west" "x"}} {{len (service "http.web@eu.west")`, "example.com 2", ""},
		{"dc1", `len (service "canary.web@dc1")}} {{len (service "web@dc1|any")}} {{len (services "@dc1")`, "1 3 3", ""},
		{"", `key "users/ann@host"}} {{len (ls "hosts@lan")}} {{keyOrDefault "bob@example.com" "x"`, "1 1 x", ""},
		{"", `keyOrDefault "site/domain@dc1" "x"`, "", "specify --datacenter dc1"},
		{"", `keyExists "site/domain@"`, "", "is empty"},
		{"", `keyOrDefault "site/domain?ns=a" "x"`, "", "no namespaces"},
		{"dc1", `ls "app?partition=a@dc1"`, "", "no namespaces"},
		{"dc1", `service "web@dc1~_agent"`, "", "distances"},
		{"dc1", `keyExists "site/domain@dc2"`, "", "another datacenter"},
		{"dc1", `tree "app@dc2"`, "", "another datacenter"},
		{"dc1", `service "web@dc2"`, "", "another datacenter"},
		{"dc1", `services "@dc2"`, "", "another datacenter"},
	} {
		parsed, err := Parse("t", []byte("{{"+c.action+"}}"), Delimiters{})
		if err != nil {
			t.Fatal(err)
		}
		parsed.Datacenter = c.datacenter
		got, err := parsed.Render(t.Context(), keymirror.NewSnapshot(s))
		if string(got) != c.want || (err != nil) != (c.wantErr != "") || !strings.Contains(fmt.Sprint(err), c.wantErr) {
			t.Errorf("%s in %q: got %q, %v; want %q, %q", c.action, c.datacenter, got, err, c.want, c.wantErr)
		}
	}
}

// A failed read is never a missing key or an empty list.
func TestFailedReads(t *testing.T) {
	for _, failure := range []error{kv.ErrPermissionDenied, kv.ErrNoLeader} {
		s := pager.ReaderFunc(func(context.Context, kv.Range) (kv.RangeResult, error) { return kv.RangeResult{}, failure })
		for _, action := range []string{`key "a"`, `keyExists "/a"`, `keyOrDefault "a" "b"`, `ls "/a"`, `tree "a"`, `service "a"`, `services`} {
			if got, err := renderText(t.Context(), s, "{{"+action+"}}"); kv.CodeOf(err) != kv.CodeOf(failure) || err == nil {
				t.Errorf("%s: got %q, %v; want %v", action, got, err, failure)
			}
		}
	}
}

// A name with a slash at the start can exist although it is unreadable, so only existing keys
// replace it.
func TestUnreadableNameWithSlash(t *testing.T) {
	model := exampleStore(t)
	s := pager.ReaderFunc(func(ctx context.Context, r kv.Range) (kv.RangeResult, error) {
		if strings.HasPrefix(string(r.Key), "/") {
			return kv.RangeResult{}, kv.ErrPermissionDenied
		}
		return model.Range(ctx, r)
	})
	for _, action := range []string{
		`key "/etcd/a"`, `keyExists "/etcd/a"`, `keyOrDefault "/etcd/a" "b"`, `ls "/etcd"`, `tree "/etcd"`, `safeLs "/etcd"`, `safeTree "/etcd"`,
	} {
		if got, err := renderText(t.Context(), s, "{{"+action+"}}"); err == nil || kv.CodeOf(err) != kv.PermissionDenied {
			t.Errorf("%s: got %q, %v; want %v", action, got, err, kv.ErrPermissionDenied)
		}
	}
	if got, err := renderText(t.Context(), s, `{{key "/site/domain"}} {{len (ls "/site")}}`); err != nil || got != "example.com 2" {
		t.Errorf("got %q, %v; want example.com 2", got, err)
	}
}

func TestOneRevision(t *testing.T) {
	model, version := kvtest.NewModel(kv.Limits{}), 0
	s := pager.ReaderFunc(func(ctx context.Context, r kv.Range) (kv.RangeResult, error) {
		version++
		v := fmt.Sprint(version)
		put(t, model, "a", v, "b/c", v, service.Prefix+"web/1", `{"address":"10.0.0.1","port":`+v+`}`)
		return model.Range(ctx, r)
	})
	got, err := renderText(t.Context(), s, `{{key "a"}} {{range ls "b"}}{{.Value}}{{end}} {{range service "web"}}{{.Port}}{{end}}`)
	if err != nil || got != "1 1 1" {
		t.Errorf("got %q, %v; want 1 1 1", got, err)
	}
}

// The time alone does not change the output, and a failure of DNS does not remove addresses.
func TestTimeAndDNS(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		parsed, err := Parse("t", []byte(`{{timestamp "04:05"}} {{lookupIP "db"}}`), Delimiters{})
		if err != nil {
			t.Fatal(err)
		}
		for _, step := range []struct {
			err  error
			want string
		}{
			{nil, "00:00 [10.0.0.1]"}, {nil, "00:00 [10.0.0.1]"}, {&net.DNSError{IsTimeout: true}, "00:00 [10.0.0.1]"},
			{&net.DNSError{IsNotFound: true}, "01:30 []"},
		} {
			parsed.hosts.resolve = func(context.Context, string, string) ([]netip.Addr, error) {
				if step.err != nil {
					return nil, step.err
				}
				return []netip.Addr{netip.MustParseAddr("::ffff:10.0.0.1")}, nil
			}
			if got, err := parsed.Render(t.Context(), nil); err != nil || string(got) != step.want || !parsed.UsesDNS() {
				t.Errorf("after %v: got %q, %v; want %q", step.err, got, err, step.want)
			}
			time.Sleep(DNSInterval)
		}
	})
}

// lookupIP asks DNS every 30 s, also if the template is rendered in between with the cached
// address.
func TestNextLookup(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		parsed, err := Parse("t", []byte(`{{lookupIP "db"}}`), Delimiters{})
		if err != nil {
			t.Fatal(err)
		}
		var lookups []time.Duration
		start := time.Now()
		parsed.hosts.resolve = func(context.Context, string, string) ([]netip.Addr, error) {
			lookups = append(lookups, time.Since(start))
			return []netip.Addr{netip.IPv6Loopback()}, nil
		}
		for _, pause := range []func() time.Duration{
			func() time.Duration { return 0 }, func() time.Duration { return 25 * time.Second }, parsed.NextLookup, parsed.NextLookup,
		} {
			time.Sleep(pause())
			if _, err := parsed.Render(t.Context(), nil); err != nil {
				t.Fatal(err)
			}
		}
		if want := []time.Duration{0, DNSInterval, 2 * DNSInterval}; !slices.Equal(lookups, want) {
			t.Errorf("lookups at %v; want %v", lookups, want)
		}
	})
}

// An execution that ends early does not forget the addresses of the remaining names.
func TestAddressesSurviveFailedExecution(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		parsed, err := Parse("t", []byte(`{{lookupIP "a"}}{{parseInt (key "n")}}{{lookupIP "b"}}`), Delimiters{})
		if err != nil {
			t.Fatal(err)
		}
		s, dnsErr := kvtest.NewModel(kv.Limits{}), error(nil)
		parsed.hosts.resolve = func(context.Context, string, string) ([]netip.Addr, error) {
			return []netip.Addr{netip.IPv6Loopback()}, dnsErr
		}
		for _, step := range [][2]string{{"1", "[::1]1[::1]"}, {"x", ""}, {"x", ""}, {"2", "[::1]2[::1]"}} {
			put(t, s, "n", step[0])
			if got, err := parsed.Render(t.Context(), keymirror.NewSnapshot(s)); string(got) != step[1] {
				t.Errorf("got %q, %v; want %q", got, err, step[1])
			}
			dnsErr = &net.DNSError{IsTimeout: true}
			time.Sleep(DNSInterval)
		}
	})
}

func TestWarnings(t *testing.T) {
	s := exampleStore(t)
	put(t, s, service.Prefix+"web/broken", "{")
	parsed, err := Parse("t", []byte(`{{len (service "web")}}{{len (service "web")}}{{lookupIP "db"}}`+"\n{{scratch.Get `a`}}"), Delimiters{})
	if err != nil {
		t.Fatal(err)
	}
	parsed.hosts.resolve = func(context.Context, string, string) ([]netip.Addr, error) {
		return nil, &net.DNSError{IsTimeout: true}
	}
	_, err = parsed.Render(t.Context(), keymirror.NewSnapshot(s))
	got, want := parsed.Warnings(), []string{`web/broken" is ignored`, `"db": DNS has failed`, "line 2 of the output contains <no value>"}
	if err != nil || !slices.EqualFunc(got, want, strings.Contains) {
		t.Errorf("got %q, %v; want %q", got, err, want)
	}
}

// The YAML encoder chooses a style for each text. Texts of white space and indicators must survive
// all of them.
func TestYAMLKeepsTexts(t *testing.T) {
	parts := []string{"", "a", " ", "\n", "\t", "\r", "#", ": ", "- ", "\u2028", "\u0085", "no", "<<"}
	for i := range 4 * len(parts) * len(parts) {
		text := parts[i%len(parts)] + parts[i/len(parts)%len(parts)] + parts[i/len(parts)/len(parts)]
		want := map[string]any{"list": []any{text, []any{text}, map[string]any{text: text}}, "z": text}
		encoded, err := toYAML(want)
		got, parseErr := new(execution).parseYAML(encoded + "\n")
		if err != nil || parseErr != nil || !reflect.DeepEqual(got, want) {
			t.Errorf("%q: %q gives %q, %v, %v", text, encoded, got, err, parseErr)
		}
	}
}

func BenchmarkThousandInstances(b *testing.B) {
	s := kvtest.NewModel(kv.Limits{})
	for i := range 1000 {
		put(b, s, fmt.Sprint(service.Prefix, "web/", i), `{"address":"10.0.0.1","port":80,"tags":["http"]}`)
	}
	for b.Loop() {
		if _, err := renderText(b.Context(), s, `{{range service "web"}}server {{.Address}}:{{.Port}};{{end}}`); err != nil {
			b.Fatal(err)
		}
	}
}
