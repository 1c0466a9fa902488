// Package mixedlocks tests that a lock has only one holder at a time, even if different clients
// compete for it. The clients are 'concord lock', Concord's HTTP API and etcd's Go client. The
// tests run against Concord and against etcd. They kill members and suspend lock holders.
package mixedlocks
