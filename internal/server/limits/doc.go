// Package limits limits the resources of the clients of a server: connections, request rates,
// logins, streams, watches and memory. It also ends the connections of clients that transfer data
// too slowly. docs/reference/limits.md lists the limits for operators.
//
// # The memory of clients
//
// Connections, calls and watches share one budget, which follows from the member's memory limit;
// see the type Budget of package resources. Each byte counts for its connection, for the caller
// that uses this connection, and for all clients. One rule admits a call whose request has arrived,
// a stream, and a watch:
//
//  1. It fits if its caller is within its fair share. Above it, it still fits if its connection is
//     within an equal part of that share. A connection with few calls can start a small one; once
//     an overload has taken half of the spare memory, only two at a time, but always renewals.
//     Streams and calls that wait for others do not count against a renewal or a call that ends
//     by itself, which can end a wait.
//  2. If it does not fit, the server closes connections that have been idle for some seconds.
//     It closes more recent ones only while those without a call use three quarters of the budget.
//  3. If it still does not fit, it is refused before it has done anything. A stream, a watch or a
//     login instead waits for the end of an overload, because a refusal would end etcd's watches.
//
// A key call that fits can still wait behind the others of its connection, and counts less while it
// does. A busy connection runs fewer reads at once while its results wait for memory.
//
// Some memory is in use before the server can refuse it. While memory is scarce, the server reads
// no more from a gRPC connection until it has freed that memory; see package grpcwire. If the
// clients still exceed the budget, the calls that end by themselves borrow the free part of the
// limit for incomplete messages. Beyond that, the server closes connections without a call, and
// then those of the caller that uses the most.
//
// # The stages of a request
//
// A call takes its memory in this order. It never waits for an earlier stage while it holds a later
// one, so that calls cannot block each other for good.
//
//	stage       counted                 in            released         when it is full
//	----------  ----------------------  ------------  ---------------  ----------------------------
//	connection  56 KiB                  the budget    when it closes   other connections are closed
//	headers     12 KiB for the call     the budget    after the reply  the same
//	arriving    the received part       incomplete    on arrival       stalled requests are refused,
//	                                    messages                       then the heaviest caller's
//	large       2 x size; HTTP: 4 x     Requests      with the reply   it waits
//	compressed  both sizes              Decompressed  with the reply   it waits
//	arrived     size; HTTP: 4 x         the budget    with the reply   the rule
//	running     12 KiB + size           the budget    with the reply   it waits, if it has the time
//	kept        request, watch, waiter  the budget    when it ends     the rule
//	elements    768 bytes each          elements      with the reply   it waits, if it has the time
//	member      writes, long reads      its queues    when it is done  it waits, if it has the time
//	large read  one of half the cores   etcd's API    when encoded     it waits, if it has the time
//	result      2 x size; gateway: 10x  Results       after the reply  it waits, without a result
//	unread      queued messages         the budget    when it is sent  connections are closed
//
// A call "has the time" if it would, at the recent speed of the queue, wait for at most three
// quarters of the time until its deadline; behind the calls of its own connection, one quarter.
// With each new call that a queue refuses, it also refuses the oldest if that has waited longer.
//
// A read learns its size in the member. After a wait for its result or for a core, it therefore
// passes the member's queues again, whose calls never wait for these two stages.
//
// A request is large above [LargeMessage], and then skips the stages "arrived" and "running".
// Large HTTP requests that wait before their body may hold half of the possible connections. Near
// the memory limit, a request that reserves more than an eighth of it first collects garbage.
package limits
