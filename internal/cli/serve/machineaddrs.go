package serve

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"net"
	"slices"
	"strconv"
	"strings"

	"github.com/concord-kv/concord/internal/certs"
	"github.com/concord-kv/concord/internal/cli/cmdutil"
	"github.com/concord-kv/concord/internal/setup"
	"github.com/concord-kv/concord/kv"
)

// addressFlags are the flags that a repeated command can change.
var addressFlags = []string{"client-addr", "host", "peer-addr"}

// saveChangedFlags saves the addresses of a repeated command, and reports whether they have changed. It rejects
// other flags that differ from the saved settings.
func (m *machine) saveChangedFlags(cluster string) (changed bool, err error) {
	saved, err := readSettings(m.SettingsFile(), settingKeys(new(serveSettings)))
	if err != nil {
		return false, err
	}
	var changes setup.Settings
	for _, flag := range slices.Sorted(maps.Keys(machineFlags)) {
		switch name := machineFlags[flag]; {
		case !m.flags.Changed(flag) || flag == "data-dir" || m.flagText(flag) == saved[name]:
		case slices.Contains(addressFlags, flag):
			changes = changes.Set(name, strings.FieldsFunc(m.flagText(flag), func(r rune) bool { return r == ',' })...)
		default:
			return false, cmdutil.Usage(fmt.Errorf("this machine is already set up, with another value of --%s; nothing was changed", flag),
				fmt.Sprintf("Repeat the command without the flag. The value is the setting %s in %s.", name, m.SettingsFile()))
		}
	}
	if len(changes) == 0 {
		return false, nil
	}
	if err := m.checkChangedAddrs(saved); err != nil {
		return false, err
	}
	if m.flags.Changed("client-addr") {
		if err := m.MoveProfile(cluster, localEndpoint(saved["client-addr"]), localEndpoint(m.flagText("client-addr"))); err != nil {
			return false, err
		}
	}
	return true, m.WriteSettings(changes)
}

// checkChangedAddrs checks that the member can listen on the addresses of the flags. The member itself may still
// use the ports of the saved addresses.
func (m *machine) checkChangedAddrs(saved map[string]string) error {
	if err := m.checkAddressFlags(); err != nil {
		return err
	}
	for flag, standard := range map[string]string{"client-addr": defaultClientAddr, "peer-addr": defaultPeerAddr} {
		if !m.flags.Changed(flag) {
			continue
		}
		addr := m.flagText(flag)
		if host, port, _ := net.SplitHostPort(addr); m.Service && port == portOf(cmp.Or(saved[flag], standard)) {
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
			return cmdutil.Usagef("--host: %w", err)
		}
	}
	for _, flag := range []string{"client-addr", "peer-addr"} {
		_, port, err := net.SplitHostPort(m.flagText(flag))
		if n, portErr := strconv.ParseUint(port, 10, 16); m.flags.Changed(flag) && (err != nil || portErr != nil || n == 0) {
			return cmdutil.Usagef("invalid value %q for --%s: must be HOST:PORT, with a port other than 0", m.flagText(flag), flag)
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
	next := "stop the process that uses the port, such as etcd or another member, or specify another " + flag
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
