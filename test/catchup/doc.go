// Package catchup tests that a member catches up: on a slow link, and after changes in its absence. The members are
// real, but their disks and their network are in memory, and the time is virtual.
package catchup
