package dnsapi

import "testing"

func TestOnlyASCIILettersIgnoreCase(t *testing.T) {
	const kelvin = "\u212a" // its lower case in Unicode is k
	s := newServer(Config{Domains: []string{"kv"}}, &testSource{
		services: map[string]*Service{"kafka": {Endpoints: []Endpoint{
			endpoint("10.0.0.1", 80, "K", "é"), endpoint("10.0.0.2", 80, kelvin, "Éa"), endpoint("10.0.0.3", 80, "\ufffd"),
		}}},
		members: []Member{{"k1", []Endpoint{endpoint("10.0.1.1", 2379)}}, {kelvin + "2", []Endpoint{endpoint("10.0.1.2", 2379)}}},
	})
	for question, want := range map[string]string{
		"A k.KAFKA.service.KV":              "NOERROR 10.0.0.1",
		"A " + kelvin + ".kafka.service.kv": "NOERROR 10.0.0.2",
		"A é.kafka.service.kv":              "NOERROR 10.0.0.1",
		"A ÉA.kafka.service.kv":             "NOERROR 10.0.0.2",
		"A éa.kafka.service.kv":             "NOERROR SOA kv.",
		`A \255.kafka.service.kv`:           "NOERROR SOA kv.",
		"A " + kelvin + "afka.service.kv":   "NXDOMAIN SOA kv.",
		"A kafka.service." + kelvin + "v":   "REFUSED",
		"A " + kelvin + "1.node.kv":         "NXDOMAIN SOA kv.",
		"A k2.node.kv":                      "NXDOMAIN SOA kv.",
		"NS kv":                             "NOERROR k1.node.kv.",
	} {
		if got := chainText(t, ask(t, s, parseQuestion(question), overUDP)); got != want {
			t.Errorf("%+q: got %s, want %s", question, got, want)
		}
	}
}

func TestNamesBetweenTwoDomainsExist(t *testing.T) {
	s := newServer(Config{Domains: []string{"concord", "west.eu.concord"}}, newTestSource())
	for question, want := range map[string]string{"A EU.concord": "NOERROR SOA concord.", "A u.concord": "NXDOMAIN SOA concord."} {
		if got := chainText(t, ask(t, s, parseQuestion(question), overUDP)); got != want {
			t.Errorf("%s: got %s, want %s", question, got, want)
		}
	}
}
