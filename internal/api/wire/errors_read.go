package wire

import (
	"errors"
	"strings"

	"github.com/concord-kv/concord/kv"
)

// ForRead returns the error of a request that changes nothing. The result matches err, but its message does not mention
// the outcome of a change.
func ForRead(err error) error {
	if !errors.Is(err, kv.ErrUnavailable) {
		return err
	}
	message := strings.NewReplacer(
		kv.ErrUnavailable.Message, "the request was interrupted",
		kv.ErrTimeout.Message, "no answer in time",
		kv.ErrLeaderChanged.Message, "the leader changed during the request",
	).Replace(err.Error())
	if message == err.Error() {
		return err
	}
	return &kv.Error{Code: kv.CodeOf(err), Message: message, Err: err}
}
