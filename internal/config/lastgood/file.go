package lastgood

import (
	"bytes"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"strings"

	"github.com/concord-kv/concord/internal/keys/keymirror"
	"github.com/concord-kv/concord/internal/storage/vfs"
	"github.com/concord-kv/concord/internal/sys/atomicfile"
)

// A cache file has three lines. Line 1 consists of these two constants. Line 2 is the SHA-256 hash
// of line 3, in hexadecimal. Line 3 is a [content] struct as JSON.
const magic, version = "concord configuration cache, format ", "1"

type content struct {
	keymirror.Record
	Subject   string
	Endpoints []string
	// Credential identifies the client credential that was used to read the cached keys from the
	// cluster. It is empty if unknown.
	Credential string `json:",omitempty"`
	// Erased is true if the cached keys were deleted because the cluster has denied access to them.
	// The other fields are then empty.
	Erased bool
}

var (
	errOtherFile = errors.New("the file exists and is not a cache of Concord")
	errEmpty     = errors.New("it contains no values")
	errDamaged   = errors.New("the file is damaged")
	errErased    = errors.New("its values were erased, because the cluster has denied access")
)

func encode(c *content) ([]byte, error) {
	body, err := json.Marshal(c)
	return fmt.Appendf(nil, "%s%s\n%x\n%s", magic, version, sha256.Sum256(body), body), err
}

func decode(data []byte) (*content, error) {
	c, lines := new(content), bytes.SplitN(data, []byte("\n"), 3)
	switch {
	case len(lines) < 3:
		return nil, errDamaged
	case string(lines[0]) != magic+version:
		return nil, fmt.Errorf("this program cannot read the format %.20q", bytes.TrimPrefix(lines[0], []byte(magic)))
	case string(lines[1]) != fmt.Sprintf("%x", sha256.Sum256(lines[2])), json.Unmarshal(lines[2], c) != nil:
		return nil, errDamaged
	case c.Erased:
		return nil, errErased
	}
	return c, nil
}

// locate resolves symbolic links in the path of the cache file. It returns an error if the file
// exists but is not a cache file. A file of only zeros is accepted, because a power failure can
// leave a cache file in this state.
func locate(path string) (string, fs.FileInfo, error) {
	target, info, err := atomicfile.Output{Path: path}.Target()
	if err != nil || info == nil {
		return target, nil, err
	}
	f, err := os.Open(target)
	if err != nil {
		return "", nil, err
	}
	defer f.Close()
	start, err := io.ReadAll(io.LimitReader(f, int64(len(magic))))
	if err == nil && !strings.HasPrefix(magic, string(start)) {
		// A power failure can leave a cache file filled with zeros, so accept such a file. Checking
		// only its start is not enough: unrelated files, such as disk images, also start with
		// zeros.
		rest, _ := io.ReadAll(io.LimitReader(f, 16<<20))
		if int64(bytes.Count(append(start, rest...), []byte{0})) != info.Size() {
			err = errOtherFile
		}
	}
	return target, info, err
}

func readFile(path string) (*content, error) {
	target, info, err := locate(path)
	if err != nil {
		return nil, err
	} else if info == nil || info.Size() == 0 {
		return nil, errEmpty
	}
	// Reject a cache file that another user can write. That user could otherwise set environment
	// variables, such as PATH, for the application that receives the cached values.
	if user, _, ok := vfs.Owner(info); ok && (user != os.Geteuid() && user != 0 || info.Mode()&0o002 != 0) {
		return nil, errors.New("the file belongs to another user, or all users can write it")
	}
	f, err := os.OpenFile(target, os.O_RDWR, 0)
	if err != nil {
		return nil, fmt.Errorf("the file must be writable, so that outdated or denied values can be erased: %w", err)
	}
	defer f.Close()
	data, err := io.ReadAll(f)
	if err != nil {
		return nil, err
	}
	return decode(data)
}

func writeFile(path string, c *content) error {
	target, _, err := locate(path)
	if err != nil {
		return err
	}
	data, err := encode(c)
	if err != nil {
		return err
	}
	err = atomicfile.Write(target, atomicfile.Options{}, atomicfile.Bytes(data))
	if err != nil && c.Erased {
		return os.Truncate(target, 0) // also works on a full disk, and in a directory without write permission
	}
	if failure, ok := errors.AsType[*fs.PathError](err); ok {
		return failure.Err // without the random name of the temporary file
	}
	return err
}
