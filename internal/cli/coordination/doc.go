// Package coordination contains the commands for locks, elections, queues and service discovery.
package coordination
