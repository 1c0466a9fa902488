package coordination

import (
	"errors"
	"fmt"
	"io"
	"net/netip"
	"slices"
	"strings"

	"github.com/spf13/pflag"

	"github.com/concord-kv/concord/internal/input/flagvalue"
	"github.com/concord-kv/concord/internal/input/usererr"
	"github.com/concord-kv/concord/internal/registry/target"
	"github.com/concord-kv/concord/internal/sys/childprocess"
	"github.com/concord-kv/concord/internal/text/duration"
	"github.com/concord-kv/concord/internal/text/textfile"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/service"
)

// checkOptions contains the flags that describe a health check.
type checkOptions struct {
	check            service.Check
	headers, caFiles []string
}

func (o *checkOptions) add(flags *pflag.FlagSet) {
	c := &o.check
	flags.StringVar(&c.URL, "check", "",
		"health check that the members run: tcp, grpc, /PATH for HTTP, or a URL with the scheme tcp, http, https, grpc or grpcs")
	flags.Var(duration.Flag(&c.Interval, 0), "check-interval", "time between two tests of the health check (default 5s)")
	flags.Var(duration.Flag(&c.Timeout, 0), "check-timeout", "time limit of one test (default 2s)")
	flags.IntVar(&c.UpAfter, "check-up-after", 0, "number of consecutive successful tests after which the instance is up (default 2)")
	flags.IntVar(&c.DownAfter, "check-down-after", 0, "number of consecutive failed tests after which the instance is down (default 3)")
	flagvalue.OnZero(flags, flagvalue.Reject, "check-interval", "check-timeout", "check-up-after", "check-down-after")
	flags.Var(duration.Flag(&c.RemoveAfter, 0), "check-remove-after",
		"deregister the instance after it has been down for this time; 0 means never")
	flags.BoolVar(&c.SkipVerify, "check-skip-verify", false, "accept any TLS certificate in the health check")
	flags.StringVar(&c.Method, "check-method", "", "method of an HTTP check, GET or HEAD (default GET)")
	flags.StringArrayVar(&o.headers, "check-header", nil,
		"header of an HTTP check, as 'NAME: VALUE', or @FILE with one header per line; can be repeated")
	flags.StringArrayVar(&o.caFiles, "check-ca", nil, "PEM file with the CA certificate that the health check trusts; can be repeated")
	flags.StringVar(&c.ServerName, "check-server-name", "", "name that the health check expects in the TLS certificate (default: the host)")
}

// parse builds a service's health check from the command-line flags. It returns nil if the flags
// describe no health check.
func (o *checkOptions) parse() (*service.Check, error) {
	c := o.check
	for _, header := range o.headers {
		if path, isFile := strings.CutPrefix(header, "@"); isFile {
			var err error
			if header, err = readCheckFile("--check-header", path); err != nil {
				return nil, err
			}
		} else if strings.TrimSpace(header) == "" || strings.ContainsAny(header, "\r\n") {
			return nil, usererr.Usagef("invalid value for --check-header: must be one line of the form 'NAME: VALUE'")
		}
		c.Headers += header + "\n"
	}
	for _, path := range o.caFiles {
		text, err := readCheckFile("--check-ca", path)
		if err != nil {
			return nil, err
		}
		c.CACert += text + "\n"
	}
	switch {
	case c.URL != "":
		return &c, nil
	case c != service.Check{}:
		return nil, usererr.Usage(errors.New("flags that start with --check- need the flag --check"),
			"Specify the type of the health check, for example --check tcp.")
	}
	return nil, nil
}

// maxCheckFile limits the size of a file that a --check-* flag names. It leaves extra room for
// UTF-16, and for text around a certificate.
const maxCheckFile = 8 * service.MaxValue

func readCheckFile(flag, path string) (string, error) {
	in, closeFile, err := childprocess.OpenInput(path)
	if err != nil {
		return "", usererr.Usagef("read the file of %s: %v", flag, err)
	}
	defer closeFile()
	data, err := io.ReadAll(io.LimitReader(in, maxCheckFile+1))
	text := strings.Join(textfile.Lines(data), "\n")
	switch {
	case err != nil:
		return "", fmt.Errorf("read the file of %s: %w", flag, err)
	case len(data) > maxCheckFile:
		return "", usererr.Usagef("the file %s of %s is too large: a check has at most %d bytes", path, flag, service.MaxValue)
	case strings.TrimSpace(text) == "":
		return "", usererr.Usagef("the file %s of %s is empty", path, flag)
	}
	return text, nil
}

func warnOfUnusedPath(w io.Writer, c *service.Check) {
	if c == nil {
		return
	}
	if target, isTCP := strings.CutPrefix(c.URL, "tcp://"); isTCP && strings.Contains(strings.TrimSuffix(target, "/"), "/") {
		fmt.Fprintln(w, "warning: a TCP check only opens a connection, and does not use the path; to request the path, write http://")
	}
}

// warnOfLoopback warns about a health check with a loopback address. The cluster's members run the
// check, so each would test its own machine. The instance must already be validated.
func warnOfLoopback(w io.Writer, in service.Instance, members []kv.Member) {
	if in.Check == nil {
		return
	}
	if host, _, _ := in.Check.Target(); isLoopback(host) && onSeveralMachines(members) {
		fmt.Fprintf(w, "Warning: the members run the health check, so %s is the machine of each member, and not this instance. "+
			"Use an address to which all members can connect.\n", host)
	}
}

// onSeveralMachines reports whether the members run on more than one machine. It assumes so if it
// finds a pair of members that share no address. It ignores loopback addresses.
func onSeveralMachines(members []kv.Member) bool {
	var first []string
	for _, m := range target.HostsOf(members) {
		switch addrs := slices.DeleteFunc(m.Addrs, isLoopback); {
		case len(addrs) == 0:
		case first == nil:
			first = addrs
		case !slices.ContainsFunc(addrs, func(addr string) bool { return slices.Contains(first, addr) }):
			return true
		}
	}
	return false
}

func isLoopback(host string) bool {
	addr, _ := netip.ParseAddr(host)
	return addr.IsLoopback() || host == "localhost" || strings.HasSuffix(host, ".localhost")
}
