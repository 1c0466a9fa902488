package backup

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"time"

	"github.com/concord-kv/concord/client"
	"github.com/concord-kv/concord/internal/backup/migrate"
	"github.com/concord-kv/concord/internal/input/usererr"
	"github.com/concord-kv/concord/kv"
)

// protection is what a store requires from its clients.
type protection int

const (
	unprotected    protection = iota
	certificates              // any client with a certificate has all permissions
	authentication            // users have permissions
)

func (o *importOptions) sourceProtection(ctx context.Context, source *client.Client, cfg client.Config) (protection, error) {
	enabled, err := authEnabled(ctx, source)
	switch {
	case err != nil:
		return unprotected, err
	case enabled:
		return authentication, nil
	case o.certFile != "" && readAnonymously(ctx, cfg) != nil: // in doubt, the source is protected
		return certificates, nil
	}
	return unprotected, nil
}

// accessImport moves the protection of the source to the target.
type accessImport struct {
	source       *etcdSource
	target       *client.Client
	targetConfig client.Config
	withUsers    bool // --auth
	summary      *importSummary
}

// begin runs before the first key is copied.
func (a *accessImport) begin(ctx context.Context) (err error) {
	if err := checkProtection(ctx, a.source.protection, a.target, a.targetConfig); err != nil {
		return fmt.Errorf("%w; nothing was copied", err)
	}
	a.summary.CertificatesUnknown = a.source.remote == nil && a.source.protection == unprotected
	if a.withUsers {
		if a.summary.Auth, err = migrate.CopyAuth(ctx, a.source.users, a.target); err != nil {
			return authImportError(err)
		}
	}
	return a.compareUsers(ctx)
}

// finish repeats the checks of begin, because no watch reports changes of users or authentication.
func (a *accessImport) finish(ctx context.Context) error {
	if a.source.remote != nil && a.source.protection != authentication {
		enabled, err := authEnabled(ctx, a.source.remote)
		if err != nil {
			return err
		}
		if enabled {
			a.source.protection = authentication
		}
	}
	if err := checkProtection(ctx, a.source.protection, a.target, a.targetConfig); err != nil {
		return fmt.Errorf("%w; the keys are already in the target", err)
	}
	return a.compareUsers(ctx)
}

func (a *accessImport) compareUsers(ctx context.Context) (err error) {
	if !a.withUsers {
		a.summary.WithoutUsers = a.source.protection == authentication
		return nil
	}
	if a.summary.AccessDifferences, err = migrate.CompareAuth(ctx, a.source.users, a.target); err != nil {
		return authImportError(err)
	}
	return nil
}

// checkProtection returns an error if the target is less protected than the source. The import
// never enables authentication itself, because it cannot know that someone can log in afterwards.
func checkProtection(ctx context.Context, source protection, target *client.Client, cfg client.Config) error {
	if source == unprotected {
		return nil
	}
	if enabled, err := authEnabled(ctx, target); err != nil || enabled {
		return err
	}
	const steps = "'concord user add root', 'concord user grant root root' and 'concord auth enable', and repeat the import with --user root."
	if source == authentication {
		return usererr.WithHint(errors.New("the source requires authentication, but the target does not"), "Run "+steps)
	}
	// The connection can break before the client has read the reason from the server.
	const attempts = 3
	for range attempts {
		err := readAnonymously(ctx, cfg)
		if isDenied(err) || errors.Is(err, client.ErrClientCertRequired) || errors.Is(err, client.ErrClientCertRejected) {
			return nil
		}
	}
	return usererr.WithHint(errors.New("the source requires client certificates, but the target requires no credentials"),
		"Start 'concord etcd' with --client-cert-auth. Or run "+steps)
}

func authEnabled(ctx context.Context, store *client.Client) (bool, error) {
	status, err := store.AuthStatus(ctx)
	switch {
	case err == nil:
		return status.Enabled, nil
	case isDenied(err):
		return true, nil
	case kv.CodeOf(err) != kv.Unsupported:
		return false, err
	}
	// etcd 3.4 reveals its status only in the error of a login.
	_, err = store.Login(ctx, "concord-import", rand.Text())
	switch {
	case errors.Is(err, kv.ErrAuthNotEnabled):
		return false, nil
	case err == nil, isDenied(err):
		return true, nil
	}
	return false, fmt.Errorf("check whether authentication is enabled: %w", err)
}

// readAnonymously reads from the endpoints of cfg without a password, a token or a certificate.
func readAnonymously(ctx context.Context, cfg client.Config) error {
	anonymous := client.Config{Endpoints: cfg.Endpoints, TLS: cfg.TLS.Clone(), ConnectTimeout: time.Second}
	if cfg.LoadTLS != nil {
		anonymous.TLS = cfg.LoadTLS().Clone()
	}
	if anonymous.TLS != nil {
		anonymous.TLS.Certificates = nil
		anonymous.TLS.GetClientCertificate = nil
	}
	c, err := client.New(anonymous)
	if err != nil {
		return err
	}
	defer c.Close()
	_, err = c.Range(ctx, kv.Range{Key: []byte{0}, CountOnly: true})
	return err
}

func isDenied(err error) bool {
	code := kv.CodeOf(err)
	return code == kv.PermissionDenied || code == kv.Unauthenticated
}
