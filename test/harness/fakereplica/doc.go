// Package fakereplica contains a log, a snapshot store and a state machine in memory, for the tests
// of the packages replica and core. It must import neither, or their tests could not import it.
package fakereplica
