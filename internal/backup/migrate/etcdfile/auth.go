package etcdfile

import (
	"bytes"
	"encoding/binary"
	"strings"

	"go.etcd.io/etcd/api/v3/authpb"
	"google.golang.org/protobuf/proto"

	"github.com/concord-kv/concord/kv"
)

// Keys of the bucket auth. Each value is one byte, 0 or 1.
const (
	keyEnabled = "authEnabled"
	// keyProtected is true if Concord had authentication, even if keyEnabled must be false. etcd
	// ignores this key.
	keyProtected = "concordAuthEnabled"
)

// auth writes the users and roles to the file.
func (w *writer) auth() {
	img := &w.img.Auth
	enabled := []byte{0}
	for i := range img.Users {
		u := &img.Users[i]
		hash := u.Hash
		// etcd supports only bcrypt hashes. A user with another kind of hash will need a new
		// password.
		if !strings.HasPrefix(hash, "$2") {
			hash = ""
		}
		// If root has no password, leave authentication disabled, so that an operator can set one.
		if u.Name == kv.RootName && img.Enabled && hash != "" {
			enabled[0] = 1
		}
		w.message(bucketUsers, u.Name, &authpb.User{
			Name: []byte(u.Name), Password: []byte(hash), Roles: u.Roles, Options: &authpb.UserAddOptions{NoPassword: u.NoPassword},
		})
	}
	for i := range img.Roles {
		r := &img.Roles[i]
		role := &authpb.Role{Name: []byte(r.Name)}
		for _, p := range r.Permissions {
			if r.Name != kv.RootName { // root has all permissions without a grant
				role.KeyPermission = append(role.KeyPermission, &authpb.Permission{
					PermType: authpb.Permission_Type(p.Access), Key: p.Key, RangeEnd: p.End,
				})
			}
		}
		w.message(bucketRoles, r.Name, role)
	}
	protected := []byte{0}
	if img.Enabled {
		protected[0] = 1
	}
	w.set(bucketAuth, keyEnabled, enabled)
	w.set(bucketAuth, keyProtected, protected)
	w.set(bucketAuth, "authRevision", binary.BigEndian.AppendUint64(nil, max(1, img.Revision)))
}

func (w *writer) message(bucket, key string, m proto.Message) {
	value, err := proto.Marshal(m)
	if err != nil && w.err == nil {
		w.err = err
	}
	w.set(bucket, key, value)
}

// loadAuth reads the users and roles, and decides whether the source was protected.
func (f *File) loadAuth() error {
	hasPassword := false
	err := f.forEach(bucketUsers, func(record []byte) error {
		var u authpb.User
		if err := proto.Unmarshal(record, &u); err != nil {
			return errDamaged("invalid user: %v", err)
		}
		hasPassword = hasPassword || len(u.Password) > 0
		f.Users = append(f.Users, kv.User{Name: string(u.Name), Roles: u.Roles, NoPassword: u.GetOptions().GetNoPassword()})
		return nil
	})
	if err != nil {
		return err
	}
	if err := f.forEach(bucketRoles, f.addRole); err != nil {
		return err
	}
	var enabled, protected []byte
	if auth := f.tx.Bucket([]byte(bucketAuth)); auth != nil {
		enabled = auth.Get([]byte(keyEnabled))
		protected = auth.Get([]byte(keyProtected))
	}
	// Concord 0.6.0 and earlier wrote no keyProtected. Their only sign of authentication is users
	// or roles without any password.
	mayBeProtected := protected == nil && len(f.Users)+len(f.Roles) > 0 && !hasPassword
	f.Protected = isTrue(enabled) || isTrue(protected) || mayBeProtected
	return nil
}

// isTrue counts an unknown value as true.
func isTrue(flag []byte) bool { return flag != nil && !bytes.Equal(flag, []byte{0}) }

func (f *File) addRole(record []byte) error {
	var r authpb.Role
	if err := proto.Unmarshal(record, &r); err != nil {
		return errDamaged("invalid role: %v", err)
	}
	role := kv.AuthRole{Name: string(r.Name)}
	for _, p := range r.KeyPermission {
		role.Permissions = append(role.Permissions, kv.Permission{Access: kv.Access(p.PermType), Key: p.Key, End: p.RangeEnd})
	}
	f.Roles = append(f.Roles, role)
	return nil
}

// forEach visits the values of a bucket, which can be missing.
func (f *File) forEach(bucket string, visit func(record []byte) error) error {
	b := f.tx.Bucket([]byte(bucket))
	if b == nil {
		return nil
	}
	return b.ForEach(func(_, record []byte) error { return visit(record) })
}
