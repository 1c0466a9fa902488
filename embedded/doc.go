// Package embedded runs a complete Concord member inside a Go program, with the code of 'concord
// serve'. The member discovers the other copies of the program, serves the command line, etcd
// clients and the console, and repairs itself.
//
//	err := embedded.Run(ctx, work, embedded.Cluster("app"))
//
// For a store without a server, use [concord.Open], which makes the program much smaller.
//
// # Settings
//
// Each flag of 'concord serve' is a setting, and error messages use the name of the flag. The first
// of these sources gives the value of --data-dir, for example:
//
//  1. the option Set("data-dir", "/data")
//  2. the environment variable CONCORD_DATA_DIR
//  3. the key data-dir in the YAML file that CONCORD_CONFIG names
//
// These are the most important settings:
//
//	CONCORD_NAME              name of this copy; default: the host name
//	CONCORD_SECRET_FILE       file from 'concord secret', the same for all copies; or CONCORD_SECRET
//	CONCORD_BOOTSTRAP_EXPECT  number of copies that form a new cluster; default 3
//	CONCORD_JOIN              peer addresses of other copies, if the network has no multicast
//	CONCORD_JOIN_ONLY         true: never form a new cluster; set it once the cluster exists
//	CONCORD_LEAVE_ON_STOP     true: the number of copies can shrink; see concord.LeaveOnClose
//	CONCORD_ENV               dev (default) or prod
//	CONCORD_DATA_DIR          default data/dev/CLUSTER/NAME, or /var/lib/concord/CLUSTER/NAME for prod
//	CONCORD_CLIENT_ADDR       address for clients and the console; default 127.0.0.1:2379
//	CONCORD_PEER_ADDR         address for the other copies; default :2380
//	CONCORD_DNS_ADDR          address of the DNS server for services, or off; default 127.0.0.1:8600
//	CONCORD_TLS_AUTHORITY     directory from 'concord tls ca'; clients then use TLS
//	CONCORD_ROOT_TOKEN_FILE   for prod: file with the first token
//	CONCORD_LOG_LEVEL         debug, info (default), warn or error
//
// With dev, clients need no token. If neither address is set, further copies on one machine use the
// ports 2479 and 2480, 2579 and 2580, and so on. Each copy takes the first free pair. A copy with a
// new name cannot join at the ports of a stopped voter, so start that voter first.
//
// With prod, network clients need a token. Without CONCORD_ROOT_TOKEN_FILE, one copy creates the
// first token, and writes it to the file root.token in its data directory. Calls on the
// [concord.Node] never need a token.
//
// The DNS server needs no token, also with prod. If its port is in use, for example by another copy
// or by Consul, the member logs a warning and runs without it.
//
// # The process belongs to the program
//
// The member handles no signals, changes no setting of the Go runtime, and sends nothing to
// systemd. [Run] resolves relative paths once, at its start.
//
// The setting memory-limit (default 75% of the available memory) applies to the whole process,
// including the heap of the program. Near this limit, the member forces up to two garbage
// collections per second. If OTEL_EXPORTER_OTLP_ENDPOINT is set, the member sends its traces and
// metrics there.
//
// Serve the pages of your program with your own [net/http.ServeMux]. Dependencies of this package
// add /debug/vars, /debug/requests and /debug/events to the default mux. These pages need no token,
// and /debug/vars shows the command line.
//
// # Limits that depend on the version of gRPC
//
// Build your program with the minor version of google.golang.org/grpc that Concord's go.mod names.
// Two limits rely on the internals of that version:
//
//   - A gRPC request above 256 KiB waits until the member has memory for it.
//   - The memory of the messages that are queued in gRPC streams is limited.
//
// With a minor version that Concord has not tested, the member logs an error at its start and runs
// without these limits. Network clients can then make the process exceed memory-limit.
package embedded
