// Package leader groups the tasks that only the leader runs: expiry, compaction, consistency and
// autopilot. Package replica/core decides who leads, and when a leader gives way.
package leader
