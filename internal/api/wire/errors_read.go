package wire

import (
	"errors"
	"strings"

	"github.com/concord-kv/concord/kv"
)

// ForRead adapts err for a read-only request. It removes the statement that the outcome of a change
// is unknown from the message. The result still matches err with [errors.Is].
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
