// Package destination stores the files of scheduled backups in a directory or in an S3 bucket. It
// calls these files objects, as S3 does.
package destination

import (
	"context"
	"errors"
	"io"
	"os"
	"path/filepath"
	"regexp"
	"strings"
)

// Store contains named objects. Names are relative, with slashes. All methods are safe for
// concurrent use, and their errors contain no credentials.
type Store interface {
	// Put creates an object, whose content the callback writes. The object appears under its name
	// only when it is complete and durable.
	Put(ctx context.Context, name string, write func(io.Writer) error) error
	// Get opens an object.
	Get(ctx context.Context, name string) (io.ReadCloser, error)
	// List returns the objects below dir in any order, and never a partial list. It includes only
	// names that sort after the last argument. dir must be empty or end with a slash.
	List(ctx context.Context, dir, after string) ([]Object, error)
	// Delete removes an object. A missing object is no error.
	Delete(ctx context.Context, name string) error
	// String returns the directory or the URL.
	String() string
}

// Object is an element of a list.
type Object struct {
	Name string
	Size int64
}

// PartialSuffix ends the name of a file that is being written, or whose writer has crashed.
const PartialSuffix = ".partial"

// Options configures a store. Empty fields for S3 have the values of the usual AWS_ variables.
type Options struct {
	// Endpoint is the URL of an S3 server.
	Endpoint string
	Region   string
	// CAFile is the path of a PEM file with authorities to trust for the S3 server, besides those
	// of the system.
	CAFile string
	// CredentialsFile has the format of ~/.aws/credentials. If it is set, no other credentials are
	// used.
	CredentialsFile string
	// CheckSpace checks the free disk space while a backup is written to a directory. An error
	// aborts the write. If CheckSpace is nil, the space is not checked.
	CheckSpace func(dir string) error
}

// IsURL reports whether location starts with a URL scheme. A Windows drive letter, such as "C:",
// does not count as a scheme.
func IsURL(location string) bool {
	found, _ := regexp.MatchString(`^([A-Za-z][A-Za-z0-9+.-]+://|[sS]3:)`, location)
	return found
}

// Open returns the store for a directory or for s3://BUCKET/PREFIX. It does not contact the store.
func Open(location string, o Options) (Store, error) {
	if !IsURL(location) {
		if err := checkLocal(location); err != nil {
			return nil, err
		}
		dir, err := filepath.Abs(location)
		return &directory{root: dir, checkSpace: o.CheckSpace}, err
	}
	scheme, path, _ := strings.Cut(location, "://")
	if !strings.EqualFold(scheme, "s3") {
		return nil, errors.New("must be a directory or s3://BUCKET/PREFIX; the address of another server than AWS is a separate setting")
	}
	return openBucket(path, o)
}

// checkLocal rejects a relative path that does not exist and that looks like a remote location or
// an unexpanded home directory, such as HOST:/PATH or ~/backups.
func checkLocal(location string) error {
	foreign, _ := regexp.MatchString(`^(~|[^/\\]{2,}:|\\\\|(?i:s3|gs|https?);?//)`, location)
	if !foreign || filepath.IsAbs(location) {
		return nil
	}
	if _, err := os.Stat(location); err == nil { // a member that already uses the directory must still start
		return nil
	}
	return errors.New("must be a directory or s3://BUCKET/PREFIX; mount a remote directory first, " +
		"write the complete path instead of ~, or put ./ before an unusual local name")
}
