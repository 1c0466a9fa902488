package etcdfile

import (
	"encoding/binary"
	"strings"

	"go.etcd.io/etcd/api/v3/authpb"
	"google.golang.org/protobuf/proto"

	"github.com/concord-kv/concord/kv"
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
	w.set(bucketAuth, "authEnabled", enabled)
	w.set(bucketAuth, "authRevision", binary.BigEndian.AppendUint64(nil, max(1, img.Revision)))
}

func (w *writer) message(bucket, key string, m proto.Message) {
	value, err := proto.Marshal(m)
	if err != nil && w.err == nil {
		w.err = err
	}
	w.set(bucket, key, value)
}
