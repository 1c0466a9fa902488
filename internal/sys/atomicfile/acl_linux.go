package atomicfile

import (
	"errors"
	"os"

	"golang.org/x/sys/unix"
)

// aclAttribute is the extended attribute that contains the access control list of a file; see
// acl(5).
const aclAttribute = "system.posix_acl_access"

// copyACL copies the access control list (ACL) of the file at path to f. Copying only the mode
// could give the group more permissions. With an ACL, the mode's group bits are an upper limit, not
// the group's real permissions.
func copyACL(path string, f *os.File) error {
	absent := func(err error) bool { return errors.Is(err, unix.ENODATA) || errors.Is(err, unix.ENOTSUP) }
	acl := make([]byte, 64<<10) // the maximum size of an attribute; see xattr(7)
	n, err := unix.Getxattr(path, aclAttribute, acl)
	switch {
	case err == nil:
		return unix.Fsetxattr(int(f.Fd()), aclAttribute, acl[:n], 0)
	case !absent(err):
		return err
	}
	if err := unix.Fremovexattr(int(f.Fd()), aclAttribute); !absent(err) { // f can have the default list of its directory
		return err
	}
	return nil
}
