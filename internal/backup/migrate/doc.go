// Package migrate copies keys and leases from a running etcd or an etcd database file
// to a store.
//
// The copy compares source and target in key order and writes only the differences, so
// it can be interrupted and repeated. Keys retain their value, lease and TTL, but get new
// revisions and versions.
//
// An import calls these methods of a [Copier], in this order:
//
//	RaiseRevision    optional: takes the revision of the target above that of the source
//	Run              copies one revision of the source
//	Follow, CatchUp  optional: copy the later changes
//	Finish           compares the two stores
package migrate
