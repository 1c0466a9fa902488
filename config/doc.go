// Package config reads and changes the configuration of a program in a Concord store. All
// functions accept an embedded member, a cluster of package concordtest, and the network client of
// package client.
//
//   - [Bind] fills a struct with the values of keys, and updates the struct when the keys change.
//   - [BindCached] also saves the values in a file, so that the program can start without the
//     cluster.
//   - [Follow] yields all keys that start with a prefix, and yields them again after each change.
//   - [Update] changes a JSON value. If several clients do this at the same time, no change is
//     lost.
//
// While the cluster has no leader, Bind and Follow wait for a new one. A list in a key is decoded
// by package encoding/json, so a time.Duration in a list is a number of nanoseconds.
package config
