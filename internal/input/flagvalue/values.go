// Package flagvalue contains what the flags of commands and the settings of the daemon share: the
// types and checks of values, and the groups of the help.
package flagvalue

import (
	"errors"
	"fmt"
	"math"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/pflag"

	"github.com/concord-kv/concord/internal/text/duration"
	"github.com/concord-kv/concord/kv"
)

// Errors for invalid flag values. Each completes the message "invalid value X for Y: ".
var (
	errNonNegative = errors.New("must be 0 or a positive whole number")
	ErrTTL         = errors.New("must be a duration from 1ms to 292 years, for example 30s, 5m or 7d")
	errByteSize    = errors.New("must be a number of bytes, for example 67108864, 64MiB or 1GiB")
)

// NonNegative is a flag value: 0 or a positive whole number.
type NonNegative int64

func (n *NonNegative) Set(text string) error {
	number, err := strconv.ParseInt(text, 10, 64)
	if err != nil || number < 0 {
		return errNonNegative
	}
	*n = NonNegative(number)
	return nil
}

func (n NonNegative) String() string { return strconv.FormatInt(int64(n), 10) }
func (n NonNegative) Type() string   { return "number" }

// TTL is a flag value: a time to live, or 0 for none.
type TTL time.Duration

func (t *TTL) Set(text string) error {
	if text == "0" {
		*t = 0
		return nil
	}
	d, err := ParseTTL(text)
	*t = TTL(d)
	return err
}

// String returns "" for 0. Otherwise the help would print 0 as the default.
func (t TTL) String() string {
	if t == 0 {
		return ""
	}
	return time.Duration(t).String()
}

func (t TTL) Type() string { return "duration" }

// ParseTTL parses a duration. As in etcdctl, a number without a unit means seconds.
func ParseTTL(text string) (time.Duration, error) {
	d, err := duration.ParseOrSeconds(text)
	if err != nil || d < time.Millisecond || d > kv.MaxTTL || strings.HasPrefix(text, "+") {
		return 0, ErrTTL
	}
	return d, nil
}

// ByteSize is a flag value: a number of bytes, with or without a unit.
type ByteSize int64

// byteUnits contains the accepted binary units (IEC 80000-13) and decimal units (SI). B
// is last, because all other units end with B.
var byteUnits = []struct {
	name  string
	bytes int64
}{
	{"TiB", 1 << 40}, {"GiB", 1 << 30}, {"MiB", 1 << 20}, {"KiB", 1 << 10},
	{"TB", 1e12}, {"GB", 1e9}, {"MB", 1e6}, {"kB", 1e3}, {"KB", 1e3}, {"B", 1},
}

func (s *ByteSize) Set(text string) error {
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
	*s = ByteSize(int64(n) * unit)
	return nil
}

// String returns the exact size in the largest binary unit that requires no fraction.
func (s ByteSize) String() string {
	for _, u := range byteUnits[:4] {
		if s != 0 && int64(s)%u.bytes == 0 {
			return strconv.FormatInt(int64(s)/u.bytes, 10) + u.name
		}
	}
	return strconv.FormatInt(int64(s), 10)
}

func (s ByteSize) Type() string { return "bytes" }

var valueFormats = map[string]string{
	"int": "a whole number", "int64": "a whole number", "bool": "true or false",
}

// InvalidValue is the error for a value that flag does not accept. source is the origin
// of the value: the name of the flag or variable, or the file and line.
func InvalidValue(source string, flag *pflag.Flag, value string, cause error) error {
	if format := valueFormats[flag.Value.Type()]; format != "" {
		cause = errors.New("must be " + format)
	}
	return fmt.Errorf("invalid value %q for %s: %w", value, source, cause)
}
