package main

import (
	"errors"
	"math"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/pflag"

	"github.com/concord-kv/concord/kv"
)

// Errors for invalid flag values. Each completes the message "invalid value X for Y: ".
var (
	errNonNegative = errors.New("must be 0 or a positive whole number")
	errTTL         = errors.New("must be a duration from 1ms to 9223372036s, for example 30s or 5m")
	errLeaseID     = errors.New("must be a lease ID in hexadecimal, as 'concord lease grant' prints it")
	errByteSize    = errors.New("must be a number of bytes, for example 67108864, 64MiB or 1GiB")
)

var (
	_ pflag.Value = (*nonNegative)(nil)
	_ pflag.Value = (*revisionCondition)(nil)
	_ pflag.Value = (*ttl)(nil)
	_ pflag.Value = (*leaseID)(nil)
	_ pflag.Value = (*byteSize)(nil)
)

// nonNegative is a flag value: 0 or a positive whole number.
type nonNegative int64

func (n *nonNegative) Set(text string) error {
	number, err := strconv.ParseInt(text, 10, 64)
	if err != nil || number < 0 {
		return errNonNegative
	}
	*n = nonNegative(number)
	return nil
}

func (n nonNegative) String() string { return strconv.FormatInt(int64(n), 10) }
func (n nonNegative) Type() string   { return "number" }

// revisionCondition is the value of --if-rev. Revision 0 means that the key must not exist.
type revisionCondition struct {
	isSet    bool
	revision nonNegative
}

func (c *revisionCondition) Set(text string) error {
	if err := c.revision.Set(text); err != nil {
		return err
	}
	c.isSet = true
	return nil
}

func (c revisionCondition) String() string {
	if !c.isSet {
		return ""
	}
	return c.revision.String()
}

func (c revisionCondition) Type() string { return "revision" }

// ttl is a flag value: a time to live, or 0 for none.
type ttl time.Duration

func (t *ttl) Set(text string) error {
	if text == "0" {
		*t = 0
		return nil
	}
	d, err := parseTTL(text)
	*t = ttl(d)
	return err
}

// String returns "" for 0. Otherwise the help would print 0 as the default.
func (t ttl) String() string {
	if t == 0 {
		return ""
	}
	return time.Duration(t).String()
}

func (t ttl) Type() string { return "duration" }

// parseTTL parses a duration. As in etcdctl, a number without a unit means seconds.
func parseTTL(text string) (time.Duration, error) {
	d, err := time.ParseDuration(text)
	if err != nil {
		d, err = time.ParseDuration(text + "s")
	}
	if err != nil || d < time.Millisecond || d > kv.MaxTTL || strings.HasPrefix(text, "+") {
		return 0, errTTL
	}
	return d, nil
}

// leaseID is a flag value: a lease ID in hexadecimal. 0 means no lease.
type leaseID kv.LeaseID

func (l *leaseID) Set(text string) error {
	id, err := strconv.ParseInt(text, 16, 64)
	if err != nil || id <= 0 {
		return errLeaseID
	}
	*l = leaseID(id)
	return nil
}

// String returns "" for 0. Otherwise the help would print 0 as the default.
func (l leaseID) String() string {
	if l == 0 {
		return ""
	}
	return kv.LeaseID(l).String()
}

func (l leaseID) Type() string { return "id" }

func parseLease(text string) (kv.LeaseID, error) {
	var id leaseID
	if err := id.Set(text); err != nil {
		return 0, usagef("invalid lease ID %q: %w", text, err)
	}
	return kv.LeaseID(id), nil
}

// byteSize is a flag value: a number of bytes, with or without a unit.
type byteSize int64

// byteUnits contains the accepted binary units (IEC 80000-13) and decimal units (SI). B
// is last, because all other units end with B.
var byteUnits = []struct {
	name  string
	bytes int64
}{
	{"TiB", 1 << 40}, {"GiB", 1 << 30}, {"MiB", 1 << 20}, {"KiB", 1 << 10},
	{"TB", 1e12}, {"GB", 1e9}, {"MB", 1e6}, {"kB", 1e3}, {"KB", 1e3}, {"B", 1},
}

func (s *byteSize) Set(text string) error {
	number, unit := text, int64(1)
	for _, u := range byteUnits {
		if rest, ok := strings.CutSuffix(text, u.name); ok {
			number, unit = strings.TrimRight(rest, " "), u.bytes
			break
		}
	}
	n, err := strconv.ParseUint(number, 10, 63)
	if err != nil || int64(n) > math.MaxInt64/unit {
		return errByteSize
	}
	*s = byteSize(int64(n) * unit)
	return nil
}

// String returns the exact size in the largest binary unit that requires no fraction.
func (s byteSize) String() string {
	for _, u := range byteUnits[:4] {
		if s != 0 && int64(s)%u.bytes == 0 {
			return strconv.FormatInt(int64(s)/u.bytes, 10) + u.name
		}
	}
	return strconv.FormatInt(int64(s), 10)
}

func (s byteSize) Type() string { return "bytes" }

func checkMemberName(name string) error {
	if name == "" || strings.ContainsAny(name, "/\\=,\x00") || name == "." || name == ".." {
		return usagef("invalid value %q for --name: use letters, digits and dashes", name)
	}
	return nil
}
