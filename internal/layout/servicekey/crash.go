package servicekey

import (
	"encoding/json"
	"strings"
	"time"

	"github.com/concord-kv/concord/internal/text/deepjson"
	"github.com/concord-kv/concord/kv"
)

// CrashTTL is how long a crashed instance remains listed.
const CrashTTL = time.Hour

// LeaseExpired is the crash reason of an instance whose lease or TTL has expired.
const LeaseExpired = "the lease has expired"

// The limits of the texts of a [CrashValue], in bytes.
const maxCrashReason, maxCrashOutput = 200, 1000

// CrashValue is stored as JSON in a [Crash] key.
type CrashValue struct {
	// Instance is a copy of the registration that the service instance had before it crashed.
	Instance json.RawMessage `json:"instance"`
	// Since is the start of the failure, in Unix milliseconds.
	Since  int64  `json:"since"`
	Reason string `json:"reason"`
	Output string `json:"output,omitempty"`
}

// ParseCrash decodes the value of a [Crash] key. The result is the zero value if the JSON is
// invalid.
func ParseCrash(value []byte) (c CrashValue) {
	if deepjson.Unmarshal(value, &c) != nil {
		return CrashValue{}
	}
	return c.shortened()
}

// shortened returns c with its texts cut to their size limits. It keeps the start of Reason and the
// end of Output.
func (c CrashValue) shortened() CrashValue {
	c.Reason = strings.ToValidUTF8(c.Reason[:min(len(c.Reason), maxCrashReason)], "")
	c.Output = strings.ToValidUTF8(c.Output[max(0, len(c.Output)-maxCrashOutput):], "")
	return c
}

// Record returns a transaction that records this crash of a service instance.
func (c CrashValue) Record(r Ref) kv.Txn {
	value, _ := json.Marshal(c.shortened()) // never fails for a valid instance
	return kv.Txn{
		// Record the crash only if neither key exists. InstanceKey means that the service instance
		// has registered again. MaintenanceKey means that it was disabled, and thus expected to
		// stop.
		Compare: []kv.Compare{{Key: r.InstanceKey(), Target: kv.CompareCreate}, {Key: r.MaintenanceKey(), Target: kv.CompareCreate}},
		Success: []kv.Op{{Kind: kv.OpPut, Key: r.CrashKey(), Value: value, TTL: CrashTTL}},
	}
}
