package machine

import (
	"math"
	"time"

	"github.com/concord-kv/concord/kv"
)

var kindNames = [256]string{
	kindPut: "put", kindTxn: "txn", kindUploadTxn: "large txn", kindUploadPiece: "piece", kindTokenLimits: "token limits",
	kindRetireKeys: "retire keys", kindSecretKeys: "secret keys", kindAuditNote: "audit note",
	kindTrust: "issuer", kindExternalLogin: "external login", kindExternalLogout: "external logout",
	kindGrant: "lease grant", kindKeepAlive: "lease keep-alive", kindRevoke: "lease revoke",
	kindCompact: "compact", kindExpire: "expire", kindSettings: "settings", kindMembers: "member update",
	kindQuota: "quota", kindSchema: "schema",
	kindAlarm: "alarm", kindDowngrade: "downgrade", kindAuth: "auth", kindLoginToken: "token", kindAccessToken: "access token",
	kindHistory: "history settings", kindPurge: "purge", kindMachineToken: "machine token", kindBackupSchedule: "backup schedule",
}

// KindName returns the name of a command's kind, or "unknown".
func KindName(command []byte) string {
	if len(command) > 0 && kindNames[command[0]] != "" {
		return kindNames[command[0]]
	}
	return "unknown"
}

// CommandDetails describes what a command changes: leases, keys with a TTL, history or
// members. It does not show whether Apply has rejected the command.
type CommandDetails struct {
	Granted, Renewed, Revoked, ExpiredLeases []kv.LeaseID
	TTL                                      time.Duration // of the granted lease
	ExpiredKeys                              int           // number of keys whose TTL expired
	CompactRevision                          kv.Revision   // 0 if the command is not a compaction
	Members                                  []MemberChange
}

// HasDetails reports whether [DetailsOf] supports the kind of this command. It is fast
// enough to be called for every command.
func HasDetails(command []byte) bool {
	if len(command) == 0 {
		return false
	}
	switch kind(command[0]) {
	case kindGrant, kindKeepAlive, kindRevoke, kindCompact, kindExpire, kindMembers:
		return true
	}
	return false
}

// DetailsOf returns the details of a command for observers. It returns false if
// [HasDetails] returns false, or if the command is invalid.
func DetailsOf(command []byte) (details CommandDetails, ok bool) {
	if !HasDetails(command) {
		return details, false
	}
	d := decoder{data: command}
	k, flags := kind(d.byte()), d.byte()
	if flags&flagTrace != 0 {
		d.trace()
	}
	if flags&flagAuthor != 0 {
		d.author()
	}
	if flags&callerFlags != 0 {
		d.caller(flags)
	}
	switch k {
	case kindGrant:
		details.Granted = []kv.LeaseID{kv.LeaseID(d.int())}
		details.TTL = d.ttl()
	case kindKeepAlive:
		for n := d.count(1); n > 0; n-- {
			details.Renewed = append(details.Renewed, kv.LeaseID(d.int()))
		}
	case kindRevoke:
		details.Revoked = []kv.LeaseID{kv.LeaseID(d.int())}
	case kindCompact:
		details.CompactRevision = kv.Revision(d.atMost(math.MaxInt64, errNegative))
	case kindExpire:
		_, leases, keys := d.expire()
		for _, l := range leases {
			details.ExpiredLeases = append(details.ExpiredLeases, l.ID)
		}
		details.ExpiredKeys = len(keys)
	case kindMembers:
		details.Members = d.memberChanges()
	}
	return details, d.end() == nil
}
