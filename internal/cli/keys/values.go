package keys

import (
	"errors"
	"strconv"

	"github.com/concord-kv/concord/internal/input/flagvalue"
	"github.com/concord-kv/concord/internal/input/usererr"
	"github.com/concord-kv/concord/kv"
)

// revisionCondition is the value of --if-rev. Revision 0 means that the key must not exist.
type revisionCondition struct {
	isSet    bool
	revision flagvalue.NonNegative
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

var errLeaseID = errors.New("must be a lease ID in hexadecimal, as 'concord lease grant' prints it")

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
		return 0, usererr.Usagef("invalid lease ID %q: %w", text, err)
	}
	return kv.LeaseID(id), nil
}
