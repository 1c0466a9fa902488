// Package withlock makes the writes of a command depend on a lock that its parent process holds.
package withlock

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strconv"
	"strings"

	"github.com/spf13/pflag"

	"github.com/concord-kv/concord/coord"
	"github.com/concord-kv/concord/internal/cli/cmdutil"
	"github.com/concord-kv/concord/internal/cli/output"
	"github.com/concord-kv/concord/internal/input/usererr"
	"github.com/concord-kv/concord/internal/layout/queuekey"
	"github.com/concord-kv/concord/internal/sys/envvar"
	"github.com/concord-kv/concord/internal/text/quote"
	"github.com/concord-kv/concord/kv"
)

// The environment variables that a program receives from 'concord lock' and 'concord elect'.
var (
	LockVariable  = envvar.Lock  // the key of the lock
	FenceVariable = envvar.Fence // the fencing token, which is the create revision of the key
)

// Condition is the value of the flag --with-lock. Commands that write keys have this flag.
type Condition struct {
	name string
	set  bool
}

var _ pflag.Value = (*Condition)(nil)

// AddFlag adds the flag --with-lock.
func (c *Condition) AddFlag(flags *pflag.FlagSet) {
	flags.Var(c, "with-lock", "write only if the lock NAME is still held; for programs that 'concord lock NAME' or 'concord elect NAME' "+
		"has started (uses CONCORD_LOCK and CONCORD_FENCE)")
	cmdutil.RejectRepeated(flags, "with-lock")
}

func (c *Condition) Set(name string) error {
	if name == "" {
		return errors.New("the name of the lock is empty")
	}
	c.name, c.set = name, true
	return nil
}

func (c *Condition) String() string { return c.name }

func (c *Condition) Type() string { return "NAME" }

// Store returns s if --with-lock is not set. Otherwise it returns a wrapper of s whose transactions
// change keys only while the lock is held.
func (c *Condition) Store(s kv.Store) (kv.Store, error) {
	if !c.set {
		return s, nil
	}
	key, fence := os.Getenv(LockVariable), os.Getenv(FenceVariable)
	name, lease := key, ""
	if i := strings.LastIndexByte(key, '/'); i >= 0 {
		name, lease = key[:i], key[i+1:]
	}
	token, err := strconv.ParseInt(fence, 10, 64)
	switch {
	case key == "":
		return nil, usererr.Usage(
			fmt.Errorf("this process does not hold the lock %s: %s is not set; nothing was written",
				output.Printable([]byte(c.name)), LockVariable),
			"Start the script with 'concord lock "+quote.Shell(c.name)+" -- SCRIPT'.",
		)
	case name != c.name && name+"/" != c.name+queuekey.Claims || lease == "": // the second form is a job of the queue c.name
		return nil, usererr.Usage(
			fmt.Errorf("this process does not hold the lock %s; it holds the lock %s; nothing was written",
				output.Printable([]byte(c.name)), output.Printable([]byte(name))),
			LockVariable+" contains the key of the lock that was acquired last.",
		)
	case err != nil || token <= 0:
		return nil, usererr.Usagef("invalid fencing token %q in %s: must be a positive number; nothing was written", fence, FenceVariable)
	}
	return lockedStore{s, kv.Compare{Key: []byte(key), Target: kv.CompareCreate, Number: token}}, nil
}

// lockedStore is a store that changes keys only while a lock is held. It adds a comparison for the
// lock to each transaction.
type lockedStore struct {
	kv.Store
	held kv.Compare
}

func (s lockedStore) Txn(ctx context.Context, t kv.Txn) (kv.TxnResult, error) {
	res, err := s.Store.Txn(ctx, kv.Txn{Compare: []kv.Compare{s.held}, Success: []kv.Op{{Kind: kv.OpTxn, Txn: &t}}})
	if err != nil {
		return kv.TxnResult{}, err
	}
	if !res.Succeeded {
		return kv.TxnResult{}, usererr.WithHint(
			fmt.Errorf("nothing was written: %w", coord.ErrLost),
			"'concord lock ls' shows the current holder.",
		)
	}
	inner := *res.Ops[0].Txn
	inner.Header = res.Header
	return inner, nil
}
