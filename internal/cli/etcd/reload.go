package etcd

import (
	"errors"
	"fmt"
	"log/slog"
)

// reload calls the function read to load the settings again, and updates the log level. It also
// validates the certificates.
func (v etcdValues) reload(level *slog.LevelVar, read func() (etcdValues, error)) error {
	current, err := read()
	if err == nil {
		if l, ok := logLevels[current.text("log-level")]; ok {
			level.Set(l)
		} else {
			err = fmt.Errorf("unrecognized level: %q", current.text("log-level"))
		}
	}
	quiet := slog.New(slog.DiscardHandler)
	_, clients := v.clientTLS(quiet)
	_, peers := v.peerTLS(quiet)
	return errors.Join(err, clients, peers)
}
