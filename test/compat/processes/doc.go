// Package processes starts clusters of etcd and Concord as processes, with etcd's command line and
// optional TLS. Tests can stop, kill and restart members. All processes stop at the end of the
// test.
package processes
