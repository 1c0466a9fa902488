package clients

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/golang-jwt/jwt/v5"

	"github.com/concord-kv/concord/internal/diagnosis"
	"github.com/concord-kv/concord/internal/diagnosis/kinds"
	"github.com/concord-kv/concord/internal/layout/trust"
	"github.com/concord-kv/concord/internal/text/deepjson"
	"github.com/concord-kv/concord/kv"
)

var roleOfRight = map[kv.Right]string{
	kv.ManageCluster: kv.ClusterRole, kv.ManageAuth: kv.AuthAdminRole, kv.TakeBackup: kv.BackupRole,
	kv.ReadTelemetry: kv.TelemetryRole, kv.ScheduleBackups: kv.RootName,
}

// NoteRight records which right a gRPC method or an HTTP route needs, so that findings can name the
// role. Call it before the first client connects.
func (o *Observer) NoteRight(operation string, need kv.Right) { o.roles[operation] = roleOfRight[need] }

// refineCause adds the role, the limit or the fault of the token, which the error does not carry.
func (o *Observer) refineCause(r *diagnosis.Refusal, f *Failure) {
	err, own := f.Err, f.TokenLimits
	if _, isExact := errors.AsType[publicError](err); isExact {
		return
	}
	switch {
	case errors.Is(err, kv.ErrPermissionDenied) && f.Token == "" && o.isUnknownUser(f.Name):
		r.Cause = "no user has the common name of its certificate"
		r.Next, r.Command = "give the program a certificate with the name of its user, or add a user with this name and grant it a role", ""
	case errors.Is(err, kv.ErrPermissionDenied), errors.Is(err, kv.ErrUserEmpty):
		if role := o.roles[f.Operation]; role != "" {
			r.Cause += "; this call needs the role " + role
			r.Next = "if the program should have this access, give it a token with this role"
			r.Command = "concord token create --role " + role
		}
	case errors.Is(err, kv.ErrInvalidAuthToken):
		explainToken(r, f.Token)
	case errors.Is(err, kv.ErrRateLimited):
		addLimit(r, "--rate", own.Rate, "--rate-limit", o.limits.Rate)
	case errors.Is(err, kv.ErrTooManyWatches):
		addLimit(r, "--watches", own.Watches, "--max-watches", float64(o.limits.Watches))
	case errors.Is(err, kv.ErrTooManyStreams):
		addLimit(r, "", 0, "--max-streams", float64(o.limits.Streams))
	case errors.Is(err, kv.ErrTooManyLeases):
		addLimit(r, "--leases", own.Leases, "", 0)
	case errors.Is(err, kv.ErrTooManyLogins):
		r.Next, r.Command = "check that the user exists, and correct the password of each program at this address, "+
			"or behind it if it is a proxy; the block then ends by itself", ""
	}
}

// detailOf returns the [kv.Finding.Detail] of a failure, or "".
func (o *Observer) detailOf(f *Failure) string {
	if errors.Is(f.Err, kv.ErrInvalidAuthToken) && o.member != nil {
		if name := o.member.RevokedToken(f.Token); name != "" {
			return "it sends token:" + name + ", which was revoked"
		}
	}
	hasClaims := errors.Is(f.Err, kv.ErrLoginRefused)
	addsNothing := errors.Is(f.Err, kv.ErrTooManyLogins) ||
		slices.ContainsFunc(refusalTexts, func(t refusalText) bool { return errors.Is(f.Err, t.err) })
	if addsNothing && !hasClaims {
		return ""
	}
	return "it receives the error: " + f.Err.Error()
}

// DescribeLogin returns the detail of a failed login with a password, or "". It does not repeat an
// unknown name, which can be a password in the wrong field.
func (o *Observer) DescribeLogin(user string) string {
	switch {
	case o.member == nil || user == "":
		return ""
	case o.member.HasUser(user):
		return fmt.Sprintf("it logs in as the user %.100q, which exists", user)
	}
	return "the user that it logs in as does not exist"
}

func (o *Observer) isUnknownUser(caller string) bool {
	isUserName := !strings.ContainsAny(caller, ": ") // unlike that of a token, an identity or an address
	return isUserName && o.member != nil && !o.member.HasUser(caller)
}

// addLimit names the limit that applies. That of a token replaces that of the member.
func addLimit(r *diagnosis.Refusal, tokenFlag string, ofToken int64, memberFlag string, ofMember float64) {
	if ofToken > 0 {
		r.Cause += fmt.Sprintf("; the limit of its token is %d", ofToken)
		r.Next, r.Command = "if this load is intended, raise the limit", "concord token set NAME "+tokenFlag+" NUMBER"
	} else if ofMember > 0 {
		r.Cause += fmt.Sprintf("; the member has %s %g", memberFlag, ofMember)
		r.Next = "if this load is intended, raise " + memberFlag + "; see its load and its limits"
	}
}

func explainToken(r *diagnosis.Refusal, token string) {
	fault, isEndedLogin := faultOfToken(token)
	r.Cause = cmp.Or(fault, r.Cause)
	next := "give the program a new token"
	if isEndedLogin { // that is how a correct client learns that it must log in again
		r.Kind = kinds.StrayRequests
		next = "if the program does not log in again, restart it"
	} else if !strings.HasPrefix(token, kv.TokenPrefix) {
		next = "let the program send only 'Bearer TOKEN', also through proxies; otherwise " + next
	}
	// Only the token of a login with a password depends on this setting.
	isStored := strings.Contains(token, kv.TokenPrefix) || strings.HasPrefix(token, trust.TokenPrefix)
	if !isStored && strings.Contains(token, ".") {
		next += "; if other members accept the token, give all members the same auth-token setting and signing key"
	}
	r.Next = next
}

// faultOfToken says what the form of a refused token reveals, or returns "". It quotes no part of
// the token.
func faultOfToken(token string) (fault string, isEndedLogin bool) {
	_, malformed := kv.ParseSecretToken(token)
	switch {
	case malformed == nil, token == "": // a websocket can have its token elsewhere
		return "", false
	case strings.EqualFold(strings.TrimSpace(token), "Bearer"):
		return "the token is empty", false
	case strings.HasPrefix(token, kv.TokenPrefix):
		return malformed.Error(), false
	case strings.Contains(token, kv.TokenPrefix):
		return "other text, such as a quote or a wrong scheme, precedes the access token", false
	case strings.HasPrefix(token, "Basic "):
		return "it sends Basic authentication instead of a token", false
	case trust.IsJWT(token):
		return faultOfJWT(token)
	case strings.HasPrefix(token, trust.TokenPrefix), strings.Count(token, ".") == 1:
		return "the login token has expired, or is unknown or revoked", true
	}
	return "the token is unknown, and does not have the form of an access token or login token", false
}

// faultOfJWT reads the claims without verifying them.
func faultOfJWT(token string) (fault string, isEndedLogin bool) {
	var claims jwt.RegisteredClaims
	if !deepjson.IsDeepJWT(token) {
		_, _, _ = jwt.NewParser().ParseUnverified(token, &claims) // unreadable claims stay empty
	}
	switch {
	case claims.Issuer != "":
		return "it sends the JWT of an issuer as its token, instead of logging in with it", false
	case claims.ExpiresAt != nil && claims.ExpiresAt.Before(time.Now()):
		return "the JWT of its login expired at " + claims.ExpiresAt.UTC().Format(time.RFC3339), true
	}
	return "the member cannot verify the JWT with its auth-token setting and signing key", false
}
