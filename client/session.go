package client

import (
	"context"
	"crypto/pbkdf2"
	"crypto/sha256"
	"crypto/tls"
	"encoding/hex"
	"errors"
	"strings"
	"sync/atomic"
	"time"
	"unicode/utf8"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc/credentials"

	"github.com/concord-kv/concord/internal/api/wire"
	"github.com/concord-kv/concord/internal/setup/jwtsource"
	"github.com/concord-kv/concord/kv"
)

// session holds a client's credentials and its current token. All endpoints share one session. A
// nil session has no credentials.
type session struct {
	// user and password are immutable. user is empty if [Config.Token] is set.
	user, password string
	loadToken      func() string // can be nil
	jwt            *jwtLogin     // nil without [Config.JWTSource]

	// metadata contains the token for gRPC. It is nil before the first login, and empty
	// if authentication is disabled.
	metadata atomic.Pointer[map[string]string]
	// loginLock is a mutex in the form of a channel, so that a wait for it can be canceled. It is
	// held during a login, and while loadToken runs.
	loginLock chan struct{}
}

var _ credentials.PerRPCCredentials = (*session)(nil)

func newSession(ctx context.Context, cfg *Config) (*session, error) {
	switch {
	case cfg.Token != "" && cfg.User != "":
		return nil, kv.Errorf(kv.InvalidArgument, "client: both Token and User are set; set only one of them")
	case cfg.JWTSource != "" && cfg.Token+cfg.User != "":
		return nil, kv.Errorf(kv.InvalidArgument, "client: JWTSource cannot be combined with Token or User")
	case cfg.JWTSource != "":
		source, err := jwtsource.Open(cfg.JWTSource)
		kind, _, _ := strings.Cut(cfg.JWTSource, ":")
		jwt := &jwtLogin{ctx: ctx, source: source, kind: kind, ttls: make(chan time.Duration, 1)}
		return &session{jwt: jwt, loginLock: make(chan struct{}, 1)}, err
	case !utf8.ValidString(cfg.User) || !utf8.ValidString(cfg.Password):
		return nil, kv.Errorf(kv.InvalidArgument, "client: the user name or the password is not valid UTF-8")
	case cfg.User != "":
		return &session{user: cfg.User, password: cfg.Password, loginLock: make(chan struct{}, 1)}, nil
	case cfg.Token != "":
		if err := checkToken(cfg.Token); err != nil {
			return nil, err
		}
		s := &session{loadToken: cfg.LoadToken, loginLock: make(chan struct{}, 1)}
		s.setToken(cfg.Token)
		return s, nil
	}
	return nil, nil
}

func checkToken(token string) error {
	if strings.HasPrefix(token, kv.TokenPrefix) {
		if _, err := kv.ParseSecretToken(token); err != nil {
			return err
		}
	}
	// gRPC and HTTP accept only the characters from space to ~ in a header.
	if i := strings.IndexFunc(token, func(r rune) bool { return r < ' ' || r > '~' }); i >= 0 {
		r, _ := utf8.DecodeRuneInString(token[i:])
		return kv.Errorf(kv.InvalidArgument, "client: invalid character %U at position %d of the token", r, i+1)
	}
	return nil
}

// setToken sets the token that further calls send in their gRPC metadata. An empty token means that
// authentication is disabled.
func (s *session) setToken(token string) {
	headers := map[string]string{}
	if token != "" {
		headers[rpctypes.TokenFieldNameGRPC] = token
	}
	s.metadata.Store(&headers)
}

// GetRequestMetadata returns the token for a call, unless the call is anonymous.
func (s *session) GetRequestMetadata(ctx context.Context, _ ...string) (map[string]string, error) {
	headers := s.metadata.Load()
	if headers != nil && ctx.Value(anonymousKey{}) == nil {
		return *headers, nil
	}
	return nil, nil
}

// RequireTransportSecurity returns false, as in etcd's client: the configured endpoints
// determine whether a connection uses TLS.
func (s *session) RequireTransportSecurity() bool { return false }

// current returns the gRPC metadata that contains the current authentication token.
func (s *session) current() *map[string]string {
	if s == nil {
		return nil
	}
	return s.metadata.Load()
}

func (s *session) isLoggingIn() bool { return s != nil && len(s.loginLock) > 0 }

func (s *session) ensureLogin(ctx context.Context, e *endpoint) error {
	if s == nil || s.metadata.Load() != nil {
		return nil
	}
	return s.login(ctx, e, nil)
}

// ownLoginKey marks the context of a call that does not wait for the login of another call, which
// may hang at its endpoint.
type ownLoginKey struct{}

// login requests a new login token. Pass the gRPC metadata that contains the token to replace.
func (s *session) login(ctx context.Context, e *endpoint, old *map[string]string) error {
	if ctx.Value(ownLoginKey{}) != nil {
		return s.loginNow(ctx, e, old)
	}
	select {
	case s.loginLock <- struct{}{}:
		defer func() { <-s.loginLock }()
		return s.loginNow(ctx, e, old)
	case <-ctx.Done(): // the login of another call can take longer than the time limit of this one
		return &kv.Error{
			Code:    kv.Unavailable,
			Err:     context.Cause(ctx),
			Message: "nothing was done: timeout while this call waited for another call to log in",
		}
	}
}

func (s *session) loginNow(ctx context.Context, e *endpoint, old *map[string]string) error {
	// A concurrent call may have logged in already.
	if s.metadata.Load() != old {
		return nil
	}
	if s.jwt != nil {
		return s.exchange(ctx, e, old, false)
	}
	req := &pb.AuthenticateRequest{Name: s.user, Password: s.password}
	resp, sent, err := callOnce(ctx, e, unary(pb.NewAuthClient, pb.AuthClient.Authenticate, req))
	switch {
	case errors.Is(err, kv.ErrAuthNotEnabled):
		s.setToken("")
		return nil
	case err != nil && sent && kv.CodeOf(err) == kv.Unavailable:
		return e.loginFailure(err)
	case err != nil:
		return err
	}
	s.setToken(resp.Token)
	return nil
}

// loginFailure converts the error of a failed login to a temporary error. The result also says that
// the actual request was never sent.
func (e *endpoint) loginFailure(err error) error {
	failure := unavailable(nothingDone+"cannot log in at "+e.address+": "+wire.ForRead(err).Error(), errNotSent, classify(err))
	e.notSentReason.Store(failure)
	return failure
}

// replaceToken reloads a rejected token through [Config.LoadToken], and reports whether the token
// has changed. Pass the gRPC metadata of the rejected call.
func (s *session) replaceToken(ctx context.Context, old *map[string]string) bool {
	select {
	case s.loginLock <- struct{}{}:
		defer func() { <-s.loginLock }()
	case <-ctx.Done():
		return false
	}
	// Do not reload the token if a concurrent call has already replaced it.
	if s.metadata.Load() != old {
		return true
	}
	token := s.loadToken()
	if token == "" || token == (*old)[rpctypes.TokenFieldNameGRPC] || checkToken(token) != nil {
		return false
	}
	s.setToken(token)
	return true
}

// maxLogins is the maximum number of logins per call. Each change of a user or role can invalidate
// the new token, so without this limit a call might never end.
const maxLogins = 5

// retryAfterLogin gets a new token if that can fix a failed call. Pass the gRPC metadata and the
// error of that call. It returns either true, which means retry, or the error to report.
func (s *session) retryAfterLogin(ctx context.Context, e *endpoint, old *map[string]string, err error) (again bool, failed error) {
	if s == nil {
		return false, err
	}
	usersChanged := errors.Is(err, kv.ErrAuthOldRevision)
	if usersChanged && s.user == "" {
		return true, nil // the token is valid, but users changed during the check
	}
	invalidToken := errors.Is(err, kv.ErrInvalidAuthToken)
	rejected := invalidToken || errors.Is(err, kv.ErrPermissionDenied)
	if rejected && s.loadToken != nil {
		replaced := s.replaceToken(ctx, old)
		if replaced {
			return true, nil
		}
	}
	canLogIn := s.user != "" || s.jwt != nil
	if !canLogIn {
		return false, err
	}
	if usersChanged || invalidToken || authEnabledSinceLogin(err, old) {
		failed = s.login(ctx, e, old)
		return failed == nil, failed
	}
	return false, err
}

// authEnabledSinceLogin reports whether a call has failed because authentication was turned on
// after the client's last login. The arguments are the call's error and the gRPC metadata that was
// sent with the call.
func authEnabledSinceLogin(err error, old *map[string]string) bool {
	sentNoToken := old == nil || len(*old) == 0 // old is nil if a watch has made the first login
	return sentNoToken && errors.Is(err, kv.ErrUserEmpty)
}

// CredentialID returns a text that is equal for clients with the same credentials. The text is a
// hash of the credentials. For a password, the hash is deliberately slow, so that a weak password
// is hard to guess from it.
func (c *Client) CredentialID() string {
	secret := c.cfg.Password
	salt := "concord " + c.cfg.User
	rounds := 1
	headers := c.session.current()
	switch {
	case c.cfg.User != "":
		rounds = 100_000
	case c.cfg.JWTSource != "":
		secret = jwtsource.Absolute(c.cfg.JWTSource)
	case headers != nil:
		secret = (*headers)[rpctypes.TokenFieldNameGRPC]
	default:
		salt += certificateSubject(c.cfg.tls())
	}
	id, _ := pbkdf2.Key(sha256.New, secret, []byte(salt), rounds, 16) // fails only in the mode FIPS 140-only; all IDs are then equal
	return hex.EncodeToString(id)
}

// certificateSubject returns the subject of the client certificate in cfg, or "". cfg can be nil.
func certificateSubject(cfg *tls.Config) string {
	if cfg == nil || len(cfg.Certificates) == 0 || cfg.Certificates[0].Leaf == nil {
		return ""
	}
	return cfg.Certificates[0].Leaf.Subject.String()
}
