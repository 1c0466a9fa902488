package limits

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/golang-jwt/jwt/v5"

	"github.com/concord-kv/concord/internal/api/gate"
	"github.com/concord-kv/concord/internal/keys/wiring"
	"github.com/concord-kv/concord/internal/layout/trust"
	"github.com/concord-kv/concord/kv"
)

var roleOfRight = map[kv.Right]string{
	kv.ManageCluster: kv.ClusterRole, kv.ManageAuth: kv.AuthAdminRole, kv.TakeBackup: kv.BackupRole,
	kv.ReadTelemetry: kv.TelemetryRole, kv.ScheduleBackups: kv.RootName,
}

// NoteRight records which right a gRPC method or an HTTP route needs, so that findings can name the
// role. Call it before the first client connects.
func (l *Limits) NoteRight(operation string, need kv.Right) { l.roles[operation] = roleOfRight[need] }

// refineCause adds the role, the limit or the fault of the token, which the error does not carry.
func (l *Limits) refineCause(r *wiring.Refusal, s sender, operation, token string, err error) {
	if _, isExact := errors.AsType[publicError](err); isExact {
		return
	}
	own, _ := l.limitsOf(s)
	switch {
	case errors.Is(err, kv.ErrPermissionDenied) && token == "" && l.isUnknownUser(s.name):
		r.Cause = "no user has the common name of its certificate"
		r.Next = "give the program a certificate with the name of its user, or add a user with this name and grant it a role"
	case errors.Is(err, kv.ErrPermissionDenied), errors.Is(err, kv.ErrUserEmpty):
		if role := l.roles[operation]; role != "" {
			r.Cause += "; this call needs the role " + role
			r.Next = "if the program should have this access, give it a token with this role: 'concord token create --role " + role + "'"
		}
	case errors.Is(err, kv.ErrInvalidAuthToken):
		if fault := faultOfToken(token); fault != "" {
			r.Cause = fault
		}
		if !strings.HasPrefix(token, kv.TokenPrefix) {
			r.Next = "let the program log in again, or send only 'Bearer TOKEN', also through proxies; otherwise " + r.Next
		}
	case errors.Is(err, kv.ErrRateLimited):
		addLimit(r, "--rate", own.Rate, "--rate-limit", l.cfg.Rate)
	case errors.Is(err, kv.ErrTooManyWatches):
		addLimit(r, "--watches", own.Watches, "--max-watches", float64(l.cfg.Watches))
	case errors.Is(err, kv.ErrTooManyStreams):
		addLimit(r, "", 0, "--max-streams", float64(l.cfg.Streams))
	case errors.Is(err, kv.ErrTooManyLeases):
		addLimit(r, "--leases", own.Leases, "", 0)
	case errors.Is(err, kv.ErrTooManyLogins):
		r.Next = "check that the user exists, and correct the password of each program at this address, or behind it if it is a proxy; " +
			"the block then ends by itself"
	}
}

// detailOf returns the [kv.Finding.Detail] of a refusal, or "".
func (l *Limits) detailOf(s sender, token string, err error) string {
	switch {
	case errors.Is(err, kv.ErrLoginRefused): // it has the claims that the rules test
		return "it receives the error: " + err.Error()
	case errors.Is(err, kv.ErrAuthFailed), errors.Is(err, kv.ErrTooManyLogins):
		return take(&l.anonymous(s.from).failedLogin)
	case errors.Is(err, kv.ErrPermissionDenied):
		if denial := take(&s.denial); denial != "" {
			return denial
		}
	case errors.Is(err, kv.ErrInvalidAuthToken) && l.opts.Doctor != nil:
		if name := l.opts.Doctor.RevokedToken(token); name != "" {
			return "it sends token:" + name + ", which was revoked"
		}
	}
	if slices.ContainsFunc(refusalTexts, func(t refusalText) bool { return errors.Is(t.err, err) }) { // err adds nothing to its kind
		return ""
	}
	return "it receives the error: " + err.Error()
}

// noteFailedLogin prepares the detail of a login with a password. It does not repeat an unknown
// name, which can be a password in the wrong field.
func (l *Limits) noteFailedLogin(from gate.Origin, user string) {
	if l.opts.Doctor == nil || user == "" {
		return
	}
	detail := "the user that it logs in as does not exist"
	if l.opts.Doctor.HasUser(user) {
		detail = fmt.Sprintf("it logs in as the user %.100q, which exists", user)
	}
	l.anonymous(from).failedLogin.Store(&detail)
}

func (l *Limits) isUnknownUser(caller string) bool {
	isUserName := !strings.ContainsAny(caller, ": ") // unlike that of a token, an identity or an address
	return isUserName && l.opts.Doctor != nil && !l.opts.Doctor.HasUser(caller)
}

// addLimit names the limit that applies. That of a token replaces that of the member.
func addLimit(r *wiring.Refusal, tokenFlag string, ofToken int64, memberFlag string, ofMember float64) {
	if ofToken > 0 {
		r.Cause += fmt.Sprintf("; the limit of its token is %d", ofToken)
		r.Next += "; 'concord token set NAME " + tokenFlag + " NUMBER' raises the limit"
	} else if ofMember > 0 {
		r.Cause += fmt.Sprintf("; the member has %s %g", memberFlag, ofMember)
		r.Next += "; if this load is intended, raise " + memberFlag
	}
}

// faultOfToken says what the form of a refused token reveals, or returns "". It quotes no part of
// the token.
func faultOfToken(token string) string {
	_, malformed := kv.ParseSecretToken(token)
	switch {
	case malformed == nil, token == "": // a websocket can have its token elsewhere
		return ""
	case strings.EqualFold(strings.TrimSpace(token), "Bearer"):
		return "the token is empty"
	case strings.HasPrefix(token, kv.TokenPrefix):
		return malformed.Error()
	case strings.Contains(token, kv.TokenPrefix):
		return "other text, such as a quote or a wrong scheme, precedes the access token"
	case strings.HasPrefix(token, "Basic "):
		return "it sends Basic authentication instead of a token"
	case trust.IsJWT(token):
		return faultOfJWT(token)
	case strings.HasPrefix(token, trust.TokenPrefix), strings.Count(token, ".") == 1:
		return "the login token has expired, or is unknown or revoked"
	}
	return "the token is unknown, and does not have the form of an access token or login token"
}

// faultOfJWT reads the claims without verifying them.
func faultOfJWT(token string) string {
	var claims jwt.RegisteredClaims
	_, _, _ = jwt.NewParser().ParseUnverified(token, &claims) // unreadable claims stay empty
	switch {
	case claims.Issuer != "":
		return "it sends the JWT of an issuer as its token, instead of logging in with it"
	case claims.ExpiresAt != nil && claims.ExpiresAt.Before(time.Now()):
		return "the JWT of its login expired at " + claims.ExpiresAt.UTC().Format(time.RFC3339)
	}
	return "the member cannot verify the JWT with its auth-token setting and signing key"
}
