// Package costly tests that no client can stop a member or push it past its memory limit.
//
// It sends well-formed but costly requests to each route and gRPC method of a real process. The
// member must serve a light client meanwhile; see package bystander. After each kind of request, it
// must be within its memory, and have released what the calls held. By default, crowds of requests
// go only to the routes that take data. The test runs with the cores of the machine, and with
// GOMAXPROCS=64.
//
//	go -C test/programs test ./costly
//	go -C test/programs test ./costly -v -timeout 2h -all -seed 7
//	go -C test/programs test ./costly -program /usr/bin/concord
package costly
