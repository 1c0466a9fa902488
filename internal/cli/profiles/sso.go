package profiles

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/concord-kv/concord/client"
	"github.com/concord-kv/concord/internal/cli/cmdutil"
	"github.com/concord-kv/concord/internal/cli/output"
	"github.com/concord-kv/concord/internal/input/usererr"
	"github.com/concord-kv/concord/internal/layout/trust"
	"github.com/concord-kv/concord/internal/setup/certs"
	"github.com/concord-kv/concord/internal/setup/profile"
	"github.com/concord-kv/concord/kv"
)

// browserTimeout is the time that a person has for the login.
const browserTimeout = 10 * time.Minute

// ssoOptions are the flags for a login with a browser.
type ssoOptions struct {
	enabled bool
	issuer  string
	port    int
}

func (o *ssoOptions) addFlags(cmd *cobra.Command) {
	cmd.Flags().BoolVar(&o.enabled, "sso", false, "log in with a browser; the variable BROWSER selects the program")
	cmd.Flags().StringVar(&o.issuer, "issuer", "", "name of the issuer for --sso, if the cluster has several")
	cmd.Flags().IntVar(&o.port, "sso-port", 8379, "port of http://127.0.0.1:PORT/callback, to which the browser returns; 0 means a free one")
	cmdutil.RejectRepeated(cmd.Flags(), "issuer")
}

func fromBrowser(p *profile.Profile) bool { return strings.HasPrefix(p.Token, trust.TokenPrefix) }

// target returns the cluster to log in to, as a profile without credentials. It uses the existing
// profile, or else the connection flags.
func target(ctx context.Context, env *cmdutil.Env) (*profile.Profile, error) {
	p, err := env.Profile()
	name, _ := profile.Default() // empty if there are several profiles
	mayUseDefault := p == nil && err == nil && name != "" && cmdutil.ConnectionVariable() == ""
	targetsDefaultCluster := mayUseDefault && (!env.HasEndpointsFlag() || trustsEndpoints(ctx, env, name))
	if targetsDefaultCluster {
		p, err = profile.Load(name) // flags such as --tls-ca modify the default profile
	}
	switch {
	case p != nil:
		p, _, err = env.OverrideProfile(*p)
	case err == nil || errors.Is(err, profile.ErrNotFound):
		p, _, err = env.ProfileOfFlags()
	}
	if err == nil {
		p.User, p.Token, p.JWTSource = "", "", ""
	}
	return p, err
}

// trustsEndpoints reports whether --endpoints leads to the cluster of the named profile. As proof,
// the server must have a certificate from the profile's private CA.
func trustsEndpoints(ctx context.Context, env *cmdutil.Env, name string) bool {
	saved, err := profile.Load(name)
	if err != nil || env.HasSecurityFlags() || saved.ServerName != certs.MemberName {
		return false
	}
	p, _, err := env.OverrideProfile(*saved)
	withoutTLS := func(addr string) bool { return strings.Contains(addr, "://") && !strings.HasPrefix(addr, "https://") }
	if err != nil || slices.ContainsFunc(p.Endpoints, withoutTLS) {
		return false
	}
	// Do not check the cluster ID, because a restore may have changed it.
	p.ClusterID = ""
	c, err := connectWithToken(env, *p, "")
	if err != nil {
		return false
	}
	defer c.Close()
	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	_, err = c.AuthStatus(ctx)
	return err == nil
}

// endReplacedLogin ends the browser login of the old profile, if any, which p has replaced.
// Otherwise the old token would stay valid even after 'concord logout', which ends only the login
// of p.
func endReplacedLogin(ctx context.Context, env *cmdutil.Env, old, p *profile.Profile) {
	if old == nil || !fromBrowser(old) || old.Token == p.Token {
		return
	}
	cluster := old
	if old.ID() == p.ID() {
		cluster = p // it has the current addresses and authorities
	}
	c, err := connectWithToken(env, *cluster, old.Token)
	if err == nil {
		defer c.Close()
		limited, cancel := context.WithTimeout(ctx, probeTimeout)
		defer cancel()
		_, err = c.EndIssuerLogin(limited, old.Token)
	}
	switch {
	case err == nil:
		fmt.Fprintln(env.Err, "The previous login has ended, also for the programs to which it was exported.")
	case errors.Is(err, kv.ErrInvalidAuthToken): // it had already ended
	case old.ID() != p.ID():
		fmt.Fprintln(env.Err, "If the previous cluster still runs, the previous login remains valid there until it expires.")
	default:
		fmt.Fprintf(env.Err, "warning: the previous login may remain valid until it expires: %v\n", err)
	}
}

func (o *ssoOptions) run(ctx context.Context, env *cmdutil.Env, name string, yes bool) error {
	p, err := target(ctx, env)
	if err != nil {
		return err
	}
	cfg, err := env.ProfileConfig(p, nil)
	if err != nil {
		return err
	}
	// Skip the check of the cluster ID if the cluster has its own certificate authority. That
	// authority already identifies the cluster, and the ID changes when a backup is restored.
	if p.Authorities != "" && p.ServerName == certs.MemberName {
		cfg.ClusterID = 0
	}
	login, err := o.logIn(ctx, env, cfg)
	if err != nil {
		return err
	}
	p.Token, cfg.Token = login.Token, login.Token
	if err = saveLogin(ctx, env, p, cfg, cmp.Or(name, p.Name), yes); err == nil {
		fmt.Fprintf(env.Err, "The login lasts %s.\n", kv.FormatDuration(time.Duration(login.TTLMillis)*time.Millisecond))
	}
	return err
}

// logIn lets the user log in with a browser. cfg describes the connection to the cluster, and
// contains no credentials.
func (o *ssoOptions) logIn(ctx context.Context, env *cmdutil.Env, cfg client.Config) (login client.ExternalLogin, _ error) {
	c, err := client.New(cfg)
	if err != nil {
		return login, err
	}
	defer c.Close()
	listener, err := net.Listen("tcp", net.JoinHostPort("127.0.0.1", strconv.Itoa(o.port)))
	if err != nil {
		return login, usererr.WithHint(err, "End the other login, or specify another registered port with --sso-port.")
	}
	defer listener.Close()
	login, err = c.BrowserLogin(ctx, o.issuer, "http://"+listener.Addr().String()+"/callback", func(address, state string) (string, error) {
		// Open only web addresses. For other schemes, the system could start a program other than
		// the browser.
		if !strings.HasPrefix(address, "https://") && !strings.HasPrefix(address, "http://") {
			return "", kv.Errorf(kv.FailedPrecondition, "the member has sent the invalid address %.100q", address)
		}
		fmt.Fprintf(env.Err, "Log in with your browser. If it does not open, visit:\n  %s\n", output.ReplaceUnprintable(address))
		openBrowser(address)
		return awaitBrowser(ctx, listener, state)
	})
	// ErrUnavailable can also mean that TLS is required: a proxy closes a connection without TLS,
	// and its TLS alert does not always reach the client.
	mayNeedTLS := errors.Is(err, client.ErrTLSRequired) || errors.Is(err, client.ErrOtherProtocol) || errors.Is(err, kv.ErrUnavailable)
	switch {
	case kv.CodeOf(err) == kv.InvalidArgument:
		return login, usererr.WithHint(err, "Specify it with --issuer.")
	case mayNeedTLS && cfg.LoadTLS == nil:
		return login, usererr.WithHint(err, "If the member uses TLS, add --tls-ca or --profile, or start the address with https://.")
	case errors.Is(err, kv.ErrLoginRefused):
		return login, usererr.WithHint(err, "Try again, or send this message to an administrator.")
	}
	return login, err
}

// openBrowser tries to open address in a web browser. It ignores errors, because the address is
// also printed, so the user can open it by hand.
func openBrowser(address string) {
	opener := map[string]string{"darwin": "open", "windows": "rundll32 url.dll,FileProtocolHandler"}[runtime.GOOS]
	words := append(strings.Fields(cmp.Or(strings.TrimSpace(os.Getenv("BROWSER")), opener, "xdg-open")), address)
	if cmd := exec.Command(words[0], words[1:]...); cmd.Start() == nil {
		_ = cmd.Process.Release()
	}
}

// awaitBrowser waits for the browser's redirect, and returns its URL query. It accepts only a
// request whose parameter "state" equals state, so that other web pages and programs cannot end the
// wait.
func awaitBrowser(ctx context.Context, listener net.Listener, state string) (string, error) {
	queries := make(chan string, 1)
	server := &http.Server{ReadHeaderTimeout: time.Minute, Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Query().Get("state") != state {
			http.Error(w, "This address has the state of another login.", http.StatusBadRequest)
			return
		}
		const page = "You can close this tab. The terminal shows the result of the login.\n"
		w.Header().Set("Content-Length", strconv.Itoa(len(page)))
		_, _ = io.WriteString(w, page) // the login does not depend on the page
		_ = http.NewResponseController(w).Flush()
		select {
		case queries <- r.URL.RawQuery:
		default:
		}
	})}
	go func() { _ = server.Serve(listener) }() // Close ends it
	defer server.Close()
	select {
	case query := <-queries:
		return query, nil
	case <-ctx.Done():
		return "", ctx.Err()
	case <-time.After(browserTimeout):
		return "", usererr.WithHint(errors.New("the browser has not returned within "+kv.FormatDuration(browserTimeout)),
			fmt.Sprintf("Check that the issuer permits the redirect address http://%s/callback.", listener.Addr()))
	}
}
