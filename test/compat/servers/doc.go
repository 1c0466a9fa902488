// Package servers runs etcd and Concord clusters inside the test process, until the test ends. Both
// listen on loopback and use etcd's request limits.
//
// The data is stored on a RAM disk if one is available, because these tests do not test disks.
package servers
