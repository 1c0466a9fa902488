// Package transport sends messages, streams and calls between the members of a cluster.
// It uses TCP, or the protocol of the configured listener and dial function. It does not
// depend on Raft.
//
// # Links
//
// To send messages to a peer, a member opens a link: three connections, one per
// [Channel]. If one of them fails, all three are closed. Each connection carries messages
// in one direction, so two members have a link in each direction. Votes and heartbeats
// never wait for log entries, because they use another channel. On the Control channel
// the receiver also responds to pings, which measure the round-trip time and detect lost
// connections. Every stream and every call uses a separate connection.
//
// # Wire format, version 1
//
// Integers are little-endian. Checksums are CRC-32C (Castagnoli).
//
//	hello    magic "cncd" | version u16 | purpose u8 | 0 | cluster u64 | from u64 |
//	         to u64 | incarnation u64 | link u32 | scope u32 | crc u32 of all previous bytes
//	welcome  magic "cncd" | version u16 | reject reason u8 | 0 | cluster u64 | id u64 |
//	         incarnation u64 | crc u32 of all previous bytes
//	frame    length u32 | kind u8 | 0 0 0 | crc u32 of the previous 8 bytes and the payload | payload
//
// The dialing side sends hello and waits for welcome before it sends anything else. The
// first eight bytes of both have the same meaning in every version. The incarnation is a
// random number per process start. The link number increases with each link that a
// process opens. The scope is a checksum of [Config].Scope, or 0.
//
// When a receiver accepts a newer link from the same peer, it closes the older one and waits until
// all its messages are delivered. Therefore messages of one channel are never reordered. A link
// from another incarnation of the peer is rejected until the older link has ended. That happens at
// the latest PeerTimeout after its last message. A process that runs on a copy of a member's data
// directory therefore cannot displace the links of that member.
package transport
