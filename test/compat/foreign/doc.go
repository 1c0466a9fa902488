// Package foreign runs third-party programs and clients, most of them not written in
// Go, with etcd and with Concord's etcd command line. Each check first runs with etcd,
// to show that the check itself is correct, and then with one and with three members of
// Concord.
//
// A check is a command with these environment variables:
//
//   - ENDPOINTS contains the URLs of the servers, separated by commas.
//   - SERVER is etcd or concord.
//   - CONTROL is the URL of an HTTP server that controls the members. POST CONTROL/restart?member=N
//     kills a member with SIGKILL, starts it again, and responds when the member serves. The paths
//     /kill, /launch and /ready do these three steps separately.
package foreign
