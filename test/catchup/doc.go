// Package catchup tests that a lagging member catches up, even over a slow link, or if the cluster
// has changed while the member was away. It also tests what slow links and hung disks cost the
// others. The tests run the real member code with in-memory disks, an in-memory network and virtual
// time.
package catchup
