package service

import (
	"fmt"
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/concord-kv/concord/internal/layout/servicekey"
	"github.com/concord-kv/concord/internal/text/strictjson"
	"github.com/concord-kv/concord/kv"
)

func TestValidate(t *testing.T) {
	valid := Instance{Service: "Web", Address: "::ffff:10.0.0.5", Port: 80, Check: &Check{URL: "/healthz"}}
	want := Instance{
		Service: "web", ID: "10.0.0.5:80", Address: "10.0.0.5", Port: 80, Weight: 1,
		Check: &Check{URL: "http://10.0.0.5:80/healthz", Interval: 5 * time.Second, Timeout: 2 * time.Second, UpAfter: 2, DownAfter: 3},
	}
	if got, err := valid.Validate(); err != nil || !reflect.DeepEqual(got, want) {
		t.Errorf("got %+v with %+v (%v), want %+v", got, got.Check, err, want)
	}
	check := func(c Check) func(*Instance) { return func(in *Instance) { in.Check = &c } }
	for _, c := range []struct {
		change func(*Instance)
		want   string
	}{
		{func(in *Instance) { in.Service = "" }, `invalid service name ""`},
		{func(in *Instance) { in.Service = "a.b" }, "invalid service name"},
		{func(in *Instance) { in.Service = "–web" }, "invalid service name"},
		{func(in *Instance) { in.Service = strings.Repeat("a", 64) }, "invalid service name"},
		{func(in *Instance) { in.ID = "a%2Fhealth" }, "invalid instance ID"},
		{func(in *Instance) { in.Port = 0 }, "invalid port 0"},
		{func(in *Instance) { in.Port = 65536 }, "invalid port 65536"},
		{func(in *Instance) { in.Weight = 65536 }, "invalid weight"},
		{func(in *Instance) { in.Address = "" }, "invalid address"},
		{func(in *Instance) { in.Address = "0.0.0.0" }, "invalid address"},
		{func(in *Instance) { in.Address = "10.0.0.256" }, "invalid address"},
		{func(in *Instance) { in.Address = "10.0.0.5:80" }, "without a port"},
		{func(in *Instance) { in.Address = "a;\nb" }, "invalid address"},
		{func(in *Instance) { in.Tags = []string{"a "} }, "invalid tag"},
		{func(in *Instance) { in.Meta = map[string]string{"a": "\xff"} }, "invalid metadata"},
		{func(in *Instance) { in.Meta = map[string]string{"a": strings.Repeat("x", MaxValue)} }, "the limit is 8192"},
		{check(Check{URL: "script:///bin/true"}), "invalid check"},
		{check(Check{URL: "tcp://db"}), "the port must be"},
		{check(Check{URL: "http://db:70000"}), "the port must be"},
		{check(Check{URL: "http://169.254.169.254/"}), "link-local"},
		{check(Check{URL: "http://2852039166/"}), "invalid address"},
		{check(Check{URL: "tcp", Interval: time.Millisecond}), "invalid interval"},
		{check(Check{URL: "tcp", Timeout: time.Hour}), "invalid timeout"},
		{check(Check{URL: "tcp", UpAfter: -1}), "invalid threshold"},
	} {
		in := valid
		c.change(&in)
		if _, err := in.Validate(); kv.CodeOf(err) != kv.InvalidArgument || !strings.Contains(fmt.Sprint(err), c.want) {
			t.Errorf("%.100v: got the error %v, want %q", in, err, c.want)
		}
	}
}

// TestValuesOfOtherClients tests keys that an etcd client has written.
func TestValuesOfOtherClients(t *testing.T) {
	const value = `{"address": "10.0.0.5", "port": 80, "future": 1}`
	for _, c := range []struct{ key, value, reason string }{
		{"web/a", value, ""},
		{"web/a", "\ufeff" + value + "\r\n", ""},
		{"web/a", "\xff\xfe{\x00", "UTF-16"},
		{"web/a", "", "not valid JSON"},
		{"web/a", "[]", "must be a JSON object"},
		{"web/a", `{"address": "10.0.0.5", "port": "80"}`, "the field port has the wrong type"},
		{"web/a", `{"address": "10.0.0.5"}`, "invalid port"},
		{"web/a", value + strings.Repeat(" ", MaxValue), "the limit"},
		{"web/a/b", value, "invalid instance ID"},
		{"web", value, "invalid instance ID"},
		{"Web/a", value, "lower case"},
	} {
		var catalog Catalog
		catalog.Put(kv.KeyValue{Key: []byte(Prefix + c.key), Value: []byte(c.value), CreateRevision: 2, ModRevision: 2})
		s := catalog.Service(catalog.Names()[0])
		if c.reason == "" && (len(s.Healthy()) != 1 || s.Invalid != nil) {
			t.Errorf("%q: got %+v, want one healthy instance", c.value, s)
		}
		if c.reason != "" && (len(s.Instances) != 0 || len(s.Invalid) != 1 || !strings.Contains(s.Invalid[0].Reason, c.reason)) {
			t.Errorf("%s = %.60q: got %+v, want the reason %q", c.key, c.value, s, c.reason)
		}
		catalog.Delete(Prefix + c.key)
		if len(catalog.Names()) != 0 {
			t.Errorf("%s: got the services %v after the deletion, want none", c.key, catalog.Names())
		}
	}
}

func TestHealthy(t *testing.T) {
	up, down := Instance{ID: "up", Port: 1, State: Up, Tags: []string{"V2"}}, Instance{ID: "down", Port: 2, State: Down}
	unknown, retained := Instance{ID: "unknown", Port: 3, State: Unknown}, Instance{ID: "retained", Port: 4, State: Down, Retained: true}
	restarted := Instance{ID: "restarted", Port: 4, State: Up}
	for _, c := range []struct {
		all        []Instance
		tags, want []string
	}{
		{[]Instance{up, down, unknown}, nil, []string{"up"}},
		{[]Instance{down, unknown}, nil, []string{"unknown"}},
		{[]Instance{down}, nil, nil},
		{[]Instance{up, retained}, nil, []string{"up", "retained"}},
		{[]Instance{retained, restarted}, nil, []string{"restarted"}},
		{[]Instance{up, restarted}, []string{"v2"}, []string{"up"}},
	} {
		var got []string
		for _, in := range (Service{Instances: c.all, MassFailure: true}).Healthy(c.tags...) {
			got = append(got, in.ID)
		}
		if !reflect.DeepEqual(got, c.want) {
			t.Errorf("%+v: got %v, want %v", c.all, got, c.want)
		}
	}
}

// FuzzValues checks that each accepted instance and check is equal after it was stored and read
// again.
func FuzzValues(f *testing.F) {
	f.Add("web/a", []byte(`{"address":"db.example.","port":80,"tags":["a"],"meta":{"a":"b"},"weight":2}`))
	f.Add("web/a/health", []byte(`{"url":"grpc://[::1]:80/name","interval":1.5,"timeout":"1s","up_after":1}`))
	f.Add("web/a%2Fb", []byte(`{"url":"https://a/","method":"head","headers":{"host":"a","X":" b\t"},"server_name":"A.","all_tags":["a b"]}`))
	f.Fuzz(func(t *testing.T, key string, value []byte) {
		_, ref := servicekey.Parse(Prefix + key)
		if in, err := parseInstance(ref, value); err == nil && len(in.Value()) <= MaxValue {
			if again, err := parseInstance(ref, in.Value()); err != nil || string(again.Value()) != string(in.Value()) {
				t.Errorf("got %s (%v), want %s", again.Value(), err, in.Value())
			}
		}
		if c, err := ParseCheck(value); err == nil {
			if again, err := ParseCheck(c.value()); err != nil || again != c {
				t.Errorf("got %+v (%v), want %+v", again, err, c)
			}
		}
	})
}

// TestCheckErrorHidesPassword checks the error that becomes the reason of an instance. The readers
// of a service may have no permission to read its checks.
func TestCheckErrorHidesPassword(t *testing.T) {
	for _, url := range []string{"htp://user:secret@web/", "http://user:secret@web:x/", "http://user:secret@web:0/"} {
		if _, err := ParseCheck([]byte(`{"url":"` + url + `"}`)); err == nil || strings.Contains(err.Error(), "secret") {
			t.Errorf("%s: got the error %v, want an error without the password", url, err)
		}
	}
}

func TestTypeErrorNamesTheFieldOfTheCheck(t *testing.T) {
	for check, want := range map[string]string{`"tcp"`: "check", `{"up_after": "1"}`: "check.up_after"} {
		err := strictjson.Unmarshal([]byte(`{"check": `+check+"}"), new(Instance))
		if err == nil || !strings.Contains(err.Error(), "the field "+want+" has") {
			t.Errorf("%s: got %v, want an error for the field %s", check, err, want)
		}
	}
}
