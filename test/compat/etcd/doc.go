// Package etcd names the release of etcd with which the tests and benchmarks compare Concord.
//
// It is a separate module, so that etcd is built with the library versions of its release. With
// Concord's newer versions it behaves differently: for example, its gateway ignores the headers
// Grpc-Metadata-*. So raise only the version of etcd here, and not those of its libraries.
package etcd
