// Package logged declares the log messages that begin or end a finding. The code that logs a
// message and its rule in package doctor use the same constant, so its words can change freely.
package logged

// The messages. The rules also name the attributes that a finding repeats.
const (
	DiskFull           = "the disk of the data directory is full; writes that increase the data are rejected until it has space"
	Unwritable         = "cannot write to the data directory"
	RetentionUnknown   = "no backup is deleted while the retention of a member is unknown"
	BackupsUnusable    = "the destination cannot restore the current state; creating a full backup"
	OldSnapshots       = "cannot remove old snapshots"
	InvalidMessages    = "dropped invalid messages"
	CallerShed         = "closed connections of the caller that uses the most"
	AcceptClient       = "cannot accept a connection"
	AcceptPeer         = "cannot accept a peer connection"
	ClientMemory       = "closed client connections: clients use too much memory"
	SlowTransfer       = "closed a connection: the client transfers a large request or result too slowly while other calls wait for memory"
	IncompleteMessages = "closed a connection: incomplete client messages use too much memory"
	CertsInvalid       = "cannot load the changed certificates; continuing with the previous ones"
	CertsReloaded      = "certificates reloaded"
	HangupInvalid      = "received SIGHUP, but some files are invalid; the member continues with their previous content"
	HangupReloaded     = "received SIGHUP and loaded the log level, certificates and secrets again; other settings require a restart"
	RootTokenUnstored  = "cannot add the token in --root-token-file"
	RootTokenRevoked   = "the token in --root-token-file was revoked and remains invalid; replace it, or remove the flag"
	RootTokenExpired   = "the token in --root-token-file has expired or was revoked; replace it, or remove the flag"
	RevocationUnstored = "cannot record the revocation of a root token; remove the token from --root-token-file on all members"
	RevocationLost     = "cannot record the revocation of a root token again; remove revoked tokens from --root-token-file on all members"
	LogDeleted         = "a log file was deleted; replacing it with a snapshot of the memory"
	FileDeleted        = "a file was deleted or overwritten; replacing it from the memory"
	DataDamaged        = "damaged data found on the disk; replacing it with a snapshot of the memory"
	IdentityDamaged    = "writing the damaged or missing file member.json again"
	HistoryShortened   = "removing the oldest history, because the disk is nearly full"
	JournalDamaged     = "a file of the journal is damaged; keeping its readable records"
	JournalUnverified  = "cannot verify a file of the journal"
	JournalUnreadable  = "cannot read a file of the journal"
	JournalUnrepaired  = "cannot repair a file of the journal"
	JournalUnlisted    = "cannot list the files of the journal"
	JournalUnpurged    = "cannot remove purged values from the journal; trying again"
	SchemaViolated     = "a write violates a schema that only warns"
	DNSPortInUse       = "the DNS port is in use, so this member runs without a DNS server"
	DNSFailed          = "the DNS server has failed; restart the member to start a new DNS server"
	DNSUnreadable      = "DNS server cannot receive queries"
	DNSRate            = "DNS client network exceeds the response rate limit"
	BrowserLogin       = "cannot finish a login with a browser"
	ExportFailed       = "failed to export traces or metrics"
	Stranger           = "ignored a process that does not belong to this cluster"
)

// These texts are in the attribute "cause" of BackupsUnusable and of CallerShed.
const (
	LostFiles         = "has lost the"
	TooFewDescriptors = "too few file descriptors"
)
