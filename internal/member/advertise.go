package member

import (
	"context"
	"errors"
	"net"
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/concord-kv/concord/internal/cluster/discovery"
)

// wildcards replaces listen addresses such as 0.0.0.0:2379 with this machine's real addresses, to
// which other processes can connect. It remembers the results, to detect when the machine's
// addresses change. It is used only while a member starts.
type wildcards struct {
	advertise func(addr string) ([]string, error)
	replaced  map[string][]string // by wildcard address
	// guessed contains the addresses that no operator has chosen, and provisional those among them
	// that were chosen because the machine had no network.
	guessed     []string
	provisional []netip.AddrPort
}

func newWildcards(h Hooks) *wildcards {
	w := &wildcards{advertise: h.Advertise, replaced: map[string][]string{}}
	if w.advertise == nil {
		w.advertise = discovery.Advertise
	}
	return w
}

// replace returns addrs with the addresses of this machine in place of each wildcard address.
func (w *wildcards) replace(addrs ...string) (all []string, _ error) {
	for _, addr := range addrs {
		if _, _, err := net.SplitHostPort(addr); err != nil { // a URL or a socket file
			all = append(all, addr)
			continue
		}
		reachable, err := w.advertise(addr)
		if err != nil {
			return nil, err
		}
		if !slices.Contains(reachable, addr) {
			w.replaced[addr] = reachable
			w.recordGuess(reachable)
		}
		all = append(all, reachable...)
	}
	return all, nil
}

func (w *wildcards) recordGuess(addrs []string) {
	w.guessed = append(w.guessed, addrs...)
	for _, text := range addrs {
		addr, err := netip.ParseAddrPort(text)
		if err == nil && discovery.IsFallback(addr.Addr()) {
			w.provisional = append(w.provisional, addr)
		}
	}
}

// outdated reports whether the machine's addresses have changed since they were substituted for a
// wildcard address such as 0.0.0.0.
func (w *wildcards) outdated() bool {
	for addr, old := range w.replaced {
		current, err := w.advertise(addr)
		if err != nil || len(current) == 0 {
			continue // a new start would fail
		}
		if !slices.Equal(current, old) {
			return true
		}
	}
	return false
}

// errNewAddrs makes Open start again.
var errNewAddrs = errors.New("the addresses of this machine have changed")

// whileCurrent runs f. If this host's network addresses change meanwhile, it cancels f and replaces
// its error with errNewAddrs.
func (w *wildcards) whileCurrent(ctx context.Context, interval time.Duration, f func(context.Context) error) error {
	ctx, cancel := context.WithCancelCause(ctx)
	var checking sync.WaitGroup
	defer checking.Wait()
	defer cancel(nil)
	checking.Go(func() {
		for ctx.Err() == nil {
			select {
			case <-ctx.Done():
			case <-time.After(interval):
				if w.outdated() {
					cancel(errNewAddrs)
				}
			}
		}
	})
	err := f(ctx)
	if err != nil && errors.Is(context.Cause(ctx), errNewAddrs) {
		return errNewAddrs
	}
	return err
}
