package service

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strconv"
	"strings"
	"time"
	"unicode"
	"unicode/utf8"

	"github.com/concord-kv/concord/internal/layout/servicekey"
	"github.com/concord-kv/concord/internal/text/deepjson"
	"github.com/concord-kv/concord/kv"
)

// Prefix is the key prefix of all instances. CheckPrefix is the key prefix of all health checks.
// The rest of a key is SERVICE/ID.
const (
	Prefix      = servicekey.Services
	CheckPrefix = servicekey.Checks
)

// Limits of an instance.
const (
	// MaxValue is the maximum size of a JSON-encoded [Instance], in bytes. The same limit applies
	// to a [Check].
	MaxValue = 8 << 10
	maxName  = 63 // a DNS label
	maxID    = 260
	maxHost  = 253
)

// State is the health of an instance.
type State string

// The states of an instance. An instance without a health check is up as long as its key exists.
const (
	Up   State = "up"
	Down State = "down"
	// Unknown means that the health of a new or recovering service instance is not decided yet. The
	// instance becomes Up after [Check.UpAfter] successful health checks. For when it becomes Down,
	// see [Check.DownAfter].
	Unknown State = "unknown"
)

// Instance is one address of a service. The fields Service, Address and Port are required.
type Instance struct {
	// Service is the name of the service: up to 63 letters, digits, hyphens and underscores. The
	// name is case-insensitive.
	Service string `json:"service,omitempty"`
	// ID distinguishes the instances of a service; default ADDRESS:PORT. It consists of letters,
	// digits and the characters -_.:@[]/.
	ID string `json:"id,omitempty"`
	// Address is an IP address or a host name.
	Address string `json:"address"`
	Port    int    `json:"port"`
	// Tags contains texts by which clients select instances. Tags are case-insensitive.
	Tags []string `json:"tags,omitempty"`
	// Meta contains any further information for clients.
	Meta map[string]string `json:"meta,omitempty"`
	// Weight is the relative share of requests that the instance should receive, 1 to 65,535;
	// default 1.
	Weight int `json:"weight,omitempty"`
	// Check is an optional health check. [Lookup] and [Watch] do not return the check.
	Check *Check `json:"check,omitempty"`

	// [Lookup] and [Watch] set the following fields. A registration ignores these fields.

	State State `json:"state,omitempty" input:"zero"`
	// Reason explains a state other than Up.
	Reason string `json:"reason,omitempty" input:"zero"`
	// Since is the time at which the instance crashed, or at which its health check marked it as
	// down. It is the zero value if the instance is up or disabled, or if the time is unknown.
	Since time.Time `json:"since,omitzero"`
	// Output is the last output of a crashed program; see [ReportCrash].
	Output string `json:"output,omitempty" input:"zero"`
	// Retained is true if the instance has failed, but is still returned to clients. This happens
	// if most instances of a service fail within seconds; see [Service.MassFailure].
	Retained bool `json:"retained,omitempty"`
	// Disabled is true between [Disable] and [Enable]. The state is then Down, and Reason starts
	// with "disabled".
	Disabled bool `json:"disabled,omitempty"`
}

// HostPort returns the address and the port in the form that [net.Dial] accepts.
func (in Instance) HostPort() string { return net.JoinHostPort(in.Address, strconv.Itoa(in.Port)) }

// HasTag reports whether the instance has a tag.
func (in Instance) HasTag(tag string) bool {
	return slices.ContainsFunc(in.Tags, func(t string) bool { return strings.EqualFold(t, tag) })
}

func (in Instance) ref() servicekey.Ref { return servicekey.Ref{Service: in.Service, ID: in.ID} }

type storedInstance struct {
	Address string            `json:"address"`
	Port    int               `json:"port"`
	Tags    []string          `json:"tags,omitempty"`
	Meta    map[string]string `json:"meta,omitempty"`
	Weight  int               `json:"weight,omitempty"`
	// AllTags is used instead of Tags if any tag contains a space or a comma. Stored instances
	// have this form, and a registration is unchanged only if its bytes equal the stored ones.
	AllTags []string `json:"all_tags,omitempty"`
}

func isExtendedTag(tag string) bool { return strings.ContainsAny(tag, " ,") }

// Value encodes the service instance as JSON, in the form in which the registry stores it.
func (in Instance) Value() []byte {
	stored := storedInstance{Address: in.Address, Port: in.Port, Tags: in.Tags, Meta: in.Meta}
	if slices.ContainsFunc(in.Tags, isExtendedTag) {
		stored.Tags, stored.AllTags = slices.DeleteFunc(slices.Clone(in.Tags), isExtendedTag), in.Tags
	}
	if in.Weight != 1 {
		stored.Weight = in.Weight
	}
	value, _ := json.Marshal(stored) // never fails for these types
	return value
}

// Validate returns a copy of the instance with all defaults, or an error that names the invalid
// field. [Register] and [Put] call Validate.
func (in Instance) Validate() (_ Instance, err error) {
	if in.Service, err = ParseName(in.Service); err != nil {
		return in, err
	}
	if err := in.validateValue(); err != nil {
		return in, err
	}
	if in.ID == "" {
		in.ID = in.Address + ":" + strconv.Itoa(in.Port)
	}
	if err := checkID(in.ID); err != nil {
		return in, err
	}
	if size := len(in.Value()); size > MaxValue {
		return in, invalidf("the instance has %d bytes as JSON, and the limit is %d: use fewer tags and less metadata", size, MaxValue)
	}
	if in.Check != nil {
		c, err := in.Check.complete(in.HostPort())
		if err != nil {
			return in, err
		}
		in.Check = &c
	}
	in.State, in.Reason, in.Retained, in.Disabled = "", "", false, false
	in.Since, in.Output = time.Time{}, ""
	return in, nil
}

func (in *Instance) validateValue() (err error) {
	if in.Address, err = parseHost(in.Address); err != nil {
		return err
	}
	if in.Port < 1 || in.Port > 65535 {
		return invalidf("invalid port %d: must be 1 to 65535", in.Port)
	}
	if in.Weight < 0 || in.Weight > 65535 {
		return invalidf("invalid weight %d: must be 1 to 65535", in.Weight)
	}
	in.Weight = max(in.Weight, 1)
	for _, tag := range in.Tags {
		forbidden := func(r rune) bool { return !unicode.IsPrint(r) }
		if tag == "" || strings.TrimSpace(tag) != tag || !utf8.ValidString(tag) || strings.ContainsFunc(tag, forbidden) {
			return invalidf("invalid tag %s: must be printable text, and not start or end with a space", quote(tag))
		}
	}
	for name, value := range in.Meta { // the order does not matter: each invalid entry is an error
		if name == "" || !utf8.ValidString(name) || !utf8.ValidString(value) {
			return invalidf("invalid metadata %s: the name must not be empty, and the name and the value must be UTF-8", quote(name))
		}
	}
	return nil
}

// ParseName returns the name of a service in lower case, or an error if the name is invalid.
func ParseName(name string) (string, error) {
	if !isLabel(name) {
		return "", invalidf("invalid service name %s: must be 1 to %d letters, digits, hyphens and underscores, "+
			"and start with a letter or digit", quote(name), maxName)
	}
	return strings.ToLower(name), nil
}

func isLabel(text string) bool {
	return len(text) <= maxName && consistsOf(text, "-_") && consistsOf(text[:1], "")
}

func consistsOf(text, other string) bool {
	return text != "" && !strings.ContainsFunc(text, func(r rune) bool {
		return (r < 'a' || r > 'z') && (r < 'A' || r > 'Z') && (r < '0' || r > '9') && !strings.ContainsRune(other, r)
	})
}

func checkID(id string) error {
	if len(id) > maxID || !consistsOf(id, "-_.:@[]/") || id[0] == '-' || id[0] == '.' {
		return invalidf("invalid instance ID %s: must be 1 to %d letters, digits and the characters -_.:@[]/, "+
			"and not start with a hyphen or a dot", quote(id), maxID)
	}
	return nil
}

func parseRef(name, id string) (servicekey.Ref, error) {
	name, err := ParseName(name)
	if err == nil {
		err = checkID(id)
	}
	return servicekey.Ref{Service: name, ID: id}, err
}

// parseHost returns an IP address in its canonical form, or a host name in lower case.
func parseHost(host string) (string, error) {
	if addr, err := netip.ParseAddr(host); err == nil {
		addr = addr.Unmap()
		if addr.IsUnspecified() || addr.IsMulticast() || addr.Zone() != "" {
			return "", invalidf("invalid address %s: must be the address at which clients connect to one host", quote(host))
		}
		return addr.String(), nil
	}
	name := strings.TrimSuffix(host, ".")
	labels := strings.Split(name, ".")
	numeric := strings.Trim(labels[len(labels)-1], "0123456789") == "" // a mistyped IPv4 address
	if len(name) > maxHost || numeric || slices.ContainsFunc(labels, func(l string) bool { return !isLabel(l) }) {
		return "", invalidf("invalid address %s: must be an IP address or a host name, without a port", quote(host))
	}
	return strings.ToLower(name), nil
}

func parseInstance(r servicekey.Ref, value []byte) (Instance, error) {
	if name, err := ParseName(r.Service); err != nil {
		return Instance{}, err
	} else if name != r.Service {
		return Instance{}, invalidf("the service name in the key must be in lower case")
	}
	if strings.Contains(r.ID, "%2f") {
		return Instance{}, invalidf("invalid instance ID in the key: write each slash of the ID as %%2F")
	}
	if err := checkID(r.ID); err != nil {
		return Instance{}, err
	}
	var stored storedInstance
	if err := decode(value, &stored); err != nil {
		return Instance{}, err
	}
	if stored.AllTags != nil {
		stored.Tags = stored.AllTags
	}
	in := Instance{
		Service: r.Service, ID: r.ID, Address: stored.Address, Port: stored.Port, Tags: stored.Tags, Meta: stored.Meta, Weight: stored.Weight,
	}
	err := in.validateValue()
	return in, err
}

// decode decodes the value of a key. Users write such values from files, so decode accepts a
// byte-order mark.
func decode(value []byte, into any) error {
	switch {
	case len(value) > MaxValue:
		return invalidf("the value has %d bytes, and the limit is %d", len(value), MaxValue)
	case bytes.HasPrefix(value, []byte{0xff, 0xfe}), bytes.HasPrefix(value, []byte{0xfe, 0xff}), bytes.IndexByte(value, 0) >= 0:
		return invalidf("the value is UTF-16 or binary data: write JSON in UTF-8")
	case !utf8.Valid(value):
		return invalidf("the value is not valid UTF-8")
	}
	err := deepjson.Unmarshal(bytes.TrimPrefix(value, []byte("\ufeff")), into)
	if wrong := (*json.UnmarshalTypeError)(nil); errors.As(err, &wrong) {
		if wrong.Field == "" {
			return invalidf("the value must be a JSON object")
		}
		return invalidf("the field %s has the wrong type: %s", strings.ToLower(wrong.Field), wrong.Value)
	}
	if err != nil && kv.CodeOf(err) != kv.InvalidArgument {
		return invalidf("the value is not valid JSON: %v", err)
	}
	return err
}

func invalidf(format string, args ...any) error {
	return kv.Errorf(kv.InvalidArgument, format, args...)
}

// quote returns user input in quotation marks, for an error message. It shortens long input.
func quote(text string) string {
	if len(text) > 80 {
		return fmt.Sprintf("%.72q…", text)
	}
	return strconv.Quote(text)
}
