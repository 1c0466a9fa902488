// Package crowds tests that a member serves many correct clients at once.
//
// Each workload stays within the documented limits, but comes near a place where a member refuses,
// delays or disconnects a client. The clients repeat only the refusal "too many requests". All must
// finish on their first connection, and the member must stay within its memory limit. Package
// costly in test/programs tests the same guards from the other side. During each load, a
// light client must be served without a refusal; see package bystander.
//
// The short form mixes the protocols of a workload in one crowd. The full form sends one crowd for
// each protocol. With -etcd, the tests also print the figures of etcd.
//
//	go test -tags long ./test/crowds -v
//	go test -tags long ./test/crowds -v -timeout 1h -full -etcd /usr/bin/etcd
//	go test -tags long,netns ./test/crowds -v -run TestOverload -program /usr/bin/concord
package crowds
