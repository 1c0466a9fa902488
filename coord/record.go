package coord

import (
	"encoding/json"
	"math"
	"net"
	"os"
	"path/filepath"
	"strconv"
	"time"

	"github.com/concord-kv/concord/internal/layout/lockkey"
	"github.com/concord-kv/concord/internal/text/deepjson"
	"github.com/concord-kv/concord/kv"
)

// shared is a special value of options.slots. It requests a shared lock.
const shared = 0

// record is the JSON value that a client stores in its lock key. Elections and other client
// libraries use other formats. A key with another format counts as an exclusive lock.
type record struct {
	// Lock is exclusive, shared or slots.
	Lock string `json:"concord_lock"`
	// Slots is the number of slots if Lock is slots.
	Slots   int       `json:"slots,omitempty"`
	Started time.Time `json:"started"`
	process
	Info json.RawMessage `json:"info,omitempty"`
}

// process identifies the process of a lock holder or waiter in the results of [List].
type process struct {
	Host    string `json:"host,omitempty"`
	Address string `json:"address,omitempty"`
	Process string `json:"process,omitempty"`
	PID     int    `json:"pid,omitempty"`
}

// newRecord describes a request for a lock.
func newRecord(o *options) (r record, err error) {
	r = record{Lock: "exclusive", Started: time.Now().UTC()}
	switch o.slots {
	case shared:
		r.Lock = "shared"
	case 1:
	default:
		r.Lock = "slots"
		r.Slots = o.slots
	}
	if o.info != nil {
		r.Info, err = json.Marshal(o.info)
		if err != nil {
			return r, kv.Errorf(kv.InvalidArgument, "encode the value of the option Info: %w", err)
		}
	}
	return r, nil
}

func (r record) encode(p *process) []byte {
	r.process = *p
	value, _ := json.Marshal(r) // never fails: Info is valid JSON
	return value
}

// claimRecord describes the worker that runs a job. It is the JSON value of the job's lock key.
// Workers that hit a storage quota leave that value empty.
type claimRecord struct {
	Started time.Time `json:"started"`
	Host    string    `json:"host,omitempty"`
	PID     int       `json:"pid,omitempty"`
}

func (j *Job) encodeClaim() []byte {
	r := claimRecord{Started: time.Now().UTC()}
	if j.workerKey == nil { // the worker of a Proxy is another process
		worker := &j.lock.lease.keeper.process
		r.Host = worker.Host
		r.PID = worker.PID
	}
	value, _ := json.Marshal(r) // never fails for these fields
	return value
}

// thisProcess returns the PID, program name, host name and host address of this process. Each call
// costs several system calls.
func thisProcess() process {
	p := process{PID: os.Getpid(), Address: hostAddress()}
	p.Host, _ = os.Hostname() // empty if unknown
	if len(os.Args) > 0 {
		p.Process = filepath.Base(os.Args[0])
	}
	return p
}

// hostAddress returns the host's first address that is neither loopback nor link-local, or "".
func hostAddress() string {
	addresses, err := net.InterfaceAddrs()
	if err != nil {
		return ""
	}
	for _, a := range addresses {
		if n, ok := a.(*net.IPNet); ok && n.IP.IsGlobalUnicast() {
			return n.IP.String()
		}
	}
	return ""
}

// parseRecord decodes the JSON that a client stores in its lock key. ok is false if the value has
// another format, for example because another client library has written it.
func parseRecord(value []byte) (r record, ok bool) {
	if deepjson.Unmarshal(value, &r) != nil {
		return record{}, false
	}
	switch {
	case r.Lock == "exclusive", r.Lock == "shared", r.Lock == "slots" && r.Slots > 0:
		return r, true
	}
	return record{}, false
}

// limit decodes the value of a client's lock key. It returns how many clients may hold the lock at
// the same time, according to that client.
func limit(value []byte) int {
	r, _ := parseRecord(value)
	switch r.Lock {
	case "shared":
		return math.MaxInt
	case "slots":
		return r.Slots
	}
	return 1
}

// lockKey returns the key NAME/LEASE of a lock holder or waiter, as in etcd's package concurrency.
func lockKey(name string, lease kv.LeaseID) string {
	return name + "/" + strconv.FormatInt(int64(lease), 16)
}

// lockOf returns the name of the lock to which k belongs.
func lockOf(k *kv.KeyValue) (name string, ok bool) { return lockkey.Name(k.Key, k.Lease) }
