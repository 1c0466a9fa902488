// Package processtest helps tests on Linux to observe processes and to give them a terminal.
package processtest
