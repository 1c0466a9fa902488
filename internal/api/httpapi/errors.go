package httpapi

import (
	"errors"
	"net/http"

	"github.com/concord-kv/concord/coord"
	"github.com/concord-kv/concord/internal/api/wire"
	"github.com/concord-kv/concord/internal/keys/localfault"
	"github.com/concord-kv/concord/kv"
)

// WriteError sends err as the response.
func WriteError(w http.ResponseWriter, err error) {
	e, status := wire.ErrorOf(err)
	if status == http.StatusUnauthorized {
		w.Header().Set("WWW-Authenticate", "Bearer")
	}
	WriteJSON(w, status, e)
}

// Invalid returns the error for an invalid request. next is advice on how to correct the request;
// see [kv.NextStep].
func Invalid(message, next string) error {
	return kv.WithNextStep(kv.Errorf(kv.InvalidArgument, "%s; nothing was done", message), next)
}

// Lost converts [kv.ErrLeaseNotFound] to [coord.ErrLost], and adds advice for a client that has
// lost its lock or job. It returns other errors unchanged.
func Lost(err error) error {
	if errors.Is(err, kv.ErrLeaseNotFound) {
		err = coord.ErrLost
	}
	if errors.Is(err, coord.ErrLost) && kv.NextStep(err) == "" {
		return kv.WithNextStep(err, "stop the work that needs the lock or the job, and acquire it again with a new lease")
	}
	return err
}

// AfterSteps is for the error of a request with several steps. If a step has failed for a temporary
// cause, the earlier ones may have written keys, so the outcome is unknown.
func AfterSteps(err error) error {
	isTemporary := kv.CodeOf(err) == kv.Unavailable || errors.Is(err, kv.ErrOverloaded) || localfault.ForClient(err) != nil
	if isTemporary {
		return wire.WithOutcome(err, wire.OutcomeUnknown)
	}
	return err
}
