package machine

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"strconv"
	"strings"

	"github.com/concord-kv/concord/internal/daemon"
	"github.com/concord-kv/concord/internal/input/usererr"
	"github.com/concord-kv/concord/internal/setup"
	"github.com/concord-kv/concord/internal/setup/certs"
	"github.com/concord-kv/concord/kv"
)

// changeableFlags are the flags that may differ when 'concord init --start' or 'concord join' is
// repeated on a machine.
var changeableFlags = []string{"client-addr", "host", "peer-addr", "zone", "never-vote"}

// saveChangedAddrs writes new values of the changeableFlags to the settings file. It returns a
// function that restores the old values, or nil if nothing has changed.
func (m *machine) saveChangedAddrs(cluster string) (undo func() error, err error) {
	saved := m.settings.File
	var changes setup.Settings
	for _, flag := range changeableFlags {
		if name := machineFlags[flag]; m.flags.Changed(flag) && m.flagText(flag) != saved[name] {
			changes = changes.Set(name, strings.FieldsFunc(m.flagText(flag), func(r rune) bool { return r == ',' })...)
		}
	}
	if len(changes) == 0 {
		return nil, nil
	}
	if err := m.checkChangedAddrs(saved); err != nil {
		return nil, err
	}
	from, to := localEndpoint(saved["client-addr"]), ""
	if m.flags.Changed("client-addr") {
		to = localEndpoint(m.flagText("client-addr"))
	}
	return m.ChangeAddrs(cluster, changes, from, to)
}

// undoAddrs restores the member's previous addresses after it has failed to start with new ones. It
// returns the error to show to the user.
func undoAddrs(undo func() error, cause error) error {
	if err := undo(); err != nil {
		return errors.Join(cause, fmt.Errorf("restore the previous addresses: %w", err))
	}
	return fmt.Errorf("the new addresses were not saved: %w", cause)
}

// checkChangedAddrs checks that the member can listen on the new --client-addr and --peer-addr.
func (m *machine) checkChangedAddrs(saved map[string]string) error {
	for flag, standard := range map[string]string{"client-addr": defaultClientAddr, "peer-addr": daemon.DefaultPeerAddr} {
		if !m.flags.Changed(flag) {
			continue
		}
		addr := m.flagText(flag)
		if host, port, _ := net.SplitHostPort(addr); m.Service && port == portOf(cmp.Or(saved[flag], standard)) {
			// The member's systemd service may still be listening on this port, so test only the
			// host.
			addr = net.JoinHostPort(host, "0")
		}
		l, err := listen("--"+flag, addr)
		if err != nil {
			return err
		}
		_ = l.Close() // it has accepted no connection
	}
	return nil
}

func (m *machine) checkAddressFlags() error {
	hosts, _ := m.flags.GetStringSlice("host") // the flag exists
	for _, host := range hosts {
		if err := certs.CheckHost(host); err != nil {
			return usererr.Usagef("--host: %w", err)
		}
	}
	if err := kv.CheckZone(m.flagText("zone")); err != nil {
		return usererr.Usagef("--zone: %w", err)
	}
	for _, flag := range []string{"client-addr", "peer-addr"} {
		_, port, err := net.SplitHostPort(m.flagText(flag))
		if n, portErr := strconv.ParseUint(port, 10, 16); m.flags.Changed(flag) && (err != nil || portErr != nil || n == 0) {
			return usererr.Usagef("invalid value %q for --%s: must be HOST:PORT, with a port other than 0", m.flagText(flag), flag)
		}
	}
	return nil
}

// listen listens on the address of a flag.
func listen(flag, addr string) (net.Listener, error) {
	l, err := net.Listen("tcp", addr)
	if err == nil {
		return l, nil
	}
	next := "if another 'concord init' or 'concord join' runs on this machine, wait for it; otherwise " +
		"stop the process that uses the port, such as etcd or another member, or specify another " + flag
	host, _, _ := net.SplitHostPort(addr) // the address was checked
	if anyPort, err := net.Listen("tcp", net.JoinHostPort(host, "0")); err == nil {
		_ = anyPort.Close() // it has accepted no connection
	} else {
		next = fmt.Sprintf("this machine does not have the address %s; specify one of its addresses, or, behind NAT, set %s in the settings",
			host, strings.Replace(flag[2:], "-addr", "-advertise", 1))
	}
	if errors.Is(err, fs.ErrPermission) {
		next = "specify a port above 1023"
	}
	return nil, kv.WithNextStep(fmt.Errorf("%s: %w", flag, err), next)
}

func portOf(addr string) string { return addr[strings.LastIndexByte(addr, ':')+1:] }
