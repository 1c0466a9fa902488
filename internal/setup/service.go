package setup

import (
	"context"
	"fmt"
	"os/exec"
	"strings"

	"github.com/concord-kv/concord/kv"
)

const unit = "concord.service"

func systemctl(ctx context.Context, args ...string) (string, error) {
	out, err := exec.CommandContext(ctx, "systemctl", append(args, unit)...).CombinedOutput()
	text := strings.TrimSpace(string(out))
	if err != nil {
		return "", fmt.Errorf("systemctl %s: %w: %s", args[0], err, text)
	}
	return text, nil
}

// CheckService returns an error if Concord's systemd unit is not loaded, for example because it is
// masked or not installed.
func CheckService(ctx context.Context) error {
	state, err := systemctl(ctx, "show", "--value", "--property=LoadState")
	if err == nil && state != "loaded" {
		return kv.WithNextStep(kv.Errorf(kv.FailedPrecondition, "the unit %s has the state %s; nothing was changed", unit, state),
			"install the package of Concord, or run 'systemctl unmask concord'")
	}
	return err
}

// StartService enables and starts the member's systemd service. It does not wait until the member
// is ready. A service that is already running is restarted only if restart is true.
func StartService(ctx context.Context, restart bool) error {
	if _, err := systemctl(ctx, "enable"); err != nil {
		return err
	}
	if restart { // waits, so that the caller does not ask the old process for its state
		if _, err := systemctl(ctx, "stop"); err != nil {
			return err
		}
	}
	verb := "start"
	if ServiceFailure(ctx) != nil {
		verb = "restart" // without the pause after a failure
	}
	_, err := systemctl(ctx, verb, "--no-block")
	return err
}

// ErrServiceFailed means that the systemd service concord has failed. [ServiceFailure] returns it.
var ErrServiceFailed = kv.Errorf(kv.Unavailable, "the service concord has failed")

// ServiceFailure returns an error if systemd reports that the Concord service has failed, or is
// waiting for an automatic restart.
func ServiceFailure(ctx context.Context) error {
	state, _ := systemctl(ctx, "show", "--value", "--property=SubState") // an unknown state is no failure
	if state != "failed" && state != "auto-restart" {
		return nil
	}
	return kv.WithNextStep(ErrServiceFailed, "'journalctl -u concord' shows the reason; remove it, and repeat the command")
}
