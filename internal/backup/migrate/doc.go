// Package migrate copies keys and leases from a running etcd or an etcd database file
// to a store.
//
// The copy compares source and target in key order and writes only the differences, so
// it can be interrupted and repeated. Keys retain their value and lease, but get new
// revisions and versions.
package migrate
