package etcdapi

import (
	"cmp"
	"context"
	"errors"
	"math"
	"time"

	"go.etcd.io/etcd/api/v3/authpb"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/concord-kv/concord/internal/api/extension"
	"github.com/concord-kv/concord/internal/keys/retry"
	"github.com/concord-kv/concord/kv"
)

// authServer implements the service etcdserverpb.Auth. If the member does not support
// users, authentication is off.
type authServer struct {
	*API
	pb.UnsafeAuthServer
}

func (s *authServer) AuthStatus(ctx context.Context, r *pb.AuthStatusRequest) (*pb.AuthStatusResponse, error) {
	st := kv.AuthStatus{Header: s.currentHeader(), Revision: 1}
	if s.caps.Auth == nil {
		x, err := fieldsOf[extension.Request](r)
		return &pb.AuthStatusResponse{Header: s.header(st.Header, x.GetWanted()), AuthRevision: st.Revision}, err
	}
	h, err := s.change(ctx, r, func(ctx context.Context, a kv.AuthStore) (_ kv.Header, err error) {
		st, err = a.AuthStatus(ctx)
		return st.Header, err
	})
	return &pb.AuthStatusResponse{Header: h, Enabled: st.Enabled, AuthRevision: st.Revision}, err
}

func (s *authServer) Authenticate(ctx context.Context, r *pb.AuthenticateRequest) (*pb.AuthenticateResponse, error) {
	x, err := fieldsOf[extension.Request](r)
	if err != nil {
		return nil, err
	}
	var token string
	h, err := withLeader(ctx, s.API, policyByHeaders(ctx, leaderOnly), readCall, func(ctx context.Context) (h kv.Header, err error) {
		token, h, err = s.logIn(ctx, r)
		return h, err
	})
	if err != nil {
		return nil, toStatus(err)
	}
	return &pb.AuthenticateResponse{Header: s.header(h, x.GetWanted()), Token: token}, nil
}

// maxLoginDelay is how long the login of an etcd client waits for a place in the queue of logins.
const maxLoginDelay = 10 * time.Second

var errTooManyLogins = kv.Errorf(kv.Unavailable, "too many logins are waiting; try again")

// logIn is [gate.Gate.Login] without [kv.ErrOverloaded] for etcd's gRPC clients. They log in before
// each stream, and end their watches after each error but those with the code Unavailable.
func (s *authServer) logIn(ctx context.Context, r *pb.AuthenticateRequest) (token string, h kv.Header, err error) {
	isEtcdClient := !mayBeOwnClient(ctx) && !viaGateway(ctx)
	delay := maxLoginDelay
	if deadline, ok := ctx.Deadline(); ok {
		delay = min(delay, time.Until(deadline)/2)
	}
	waiting, cancel := context.WithTimeout(ctx, delay)
	defer cancel()
	var pause retry.Backoff
	for {
		token, h, err = s.gate.Login(withAuthor(ctx), OriginOf(ctx), r.Name, r.Password)
		if !isEtcdClient || !errors.Is(err, kv.ErrOverloaded) {
			return token, h, err
		}
		if !pause.Wait(waiting) || s.stopped.Err() != nil {
			return "", h, errTooManyLogins
		}
	}
}

func (s *authServer) change(
	ctx context.Context, r protoreflect.ProtoMessage, do func(context.Context, kv.AuthStore) (kv.Header, error),
) (*pb.ResponseHeader, error) {
	x, err := fieldsOf[extension.Request](r)
	if err != nil {
		return nil, err
	}
	if s.caps.Auth == nil {
		return nil, rpctypes.ErrGRPCNotCapable
	}
	policy := likeEtcd
	if _, hasPassword := r.(interface{ GetPassword() string }); hasPassword {
		policy = leaderOnly
	}
	h, err := withLeader(ctx, s.API, policyByHeaders(ctx, policy), logCall, func(ctx context.Context) (kv.Header, error) {
		ctx, err := s.withCaller(withAuthor(ctx))
		if err != nil {
			return kv.Header{}, err
		}
		return do(ctx, s.caps.Auth)
	})
	if err != nil {
		return nil, toStatus(err)
	}
	return s.header(h, x.GetWanted()), nil
}

func (s *authServer) AuthEnable(ctx context.Context, r *pb.AuthEnableRequest) (*pb.AuthEnableResponse, error) {
	h, err := s.change(ctx, r, func(ctx context.Context, a kv.AuthStore) (kv.Header, error) { return a.EnableAuth(ctx) })
	return &pb.AuthEnableResponse{Header: h}, err
}

// errAuthCannotBeDisabled is the error of AuthDisable if the server requires
// authentication.
var errAuthCannotBeDisabled = kv.Errorf(kv.FailedPrecondition,
	"authentication is required and stays on; to disable it, restart the members with --env dev")

func (s *authServer) AuthDisable(ctx context.Context, r *pb.AuthDisableRequest) (*pb.AuthDisableResponse, error) {
	if s.caps.Auth == nil { // the member does not support users, so authentication is already off
		x, err := fieldsOf[extension.Request](r)
		return &pb.AuthDisableResponse{Header: s.header(s.currentHeader(), x.GetWanted())}, err
	}
	h, err := s.change(ctx, r, func(ctx context.Context, a kv.AuthStore) (kv.Header, error) {
		if s.gate.Config().AuthRequired {
			return kv.Header{}, cmp.Or(a.Authorize(ctx, kv.ManageAuth), error(errAuthCannotBeDisabled))
		}
		return a.DisableAuth(ctx)
	})
	return &pb.AuthDisableResponse{Header: h}, err
}

// UserAdd adds a user. The member hashes the password itself; like etcd, it ignores a hash that the
// client has sent.
func (s *authServer) UserAdd(ctx context.Context, r *pb.AuthUserAddRequest) (*pb.AuthUserAddResponse, error) {
	user := kv.NewUser{Name: r.Name, NoPassword: r.GetOptions().GetNoPassword()}
	if !user.NoPassword {
		user.Password = r.Password
	}
	h, err := s.change(ctx, r, func(ctx context.Context, a kv.AuthStore) (kv.Header, error) { return a.AddUser(ctx, user) })
	return &pb.AuthUserAddResponse{Header: h}, err
}

func (s *authServer) UserGet(ctx context.Context, r *pb.AuthUserGetRequest) (*pb.AuthUserGetResponse, error) {
	var user kv.User
	h, err := s.change(ctx, r, func(ctx context.Context, a kv.AuthStore) (h kv.Header, err error) {
		user, h, err = a.User(ctx, r.Name)
		return h, err
	})
	return &pb.AuthUserGetResponse{Header: h, Roles: user.Roles}, err
}

func (s *authServer) UserList(ctx context.Context, r *pb.AuthUserListRequest) (*pb.AuthUserListResponse, error) {
	var users []string
	h, err := s.change(ctx, r, func(ctx context.Context, a kv.AuthStore) (h kv.Header, err error) {
		users, h, err = a.Users(ctx)
		return h, err
	})
	return &pb.AuthUserListResponse{Header: h, Users: users}, err
}

func (s *authServer) UserDelete(ctx context.Context, r *pb.AuthUserDeleteRequest) (*pb.AuthUserDeleteResponse, error) {
	h, err := s.change(ctx, r, func(ctx context.Context, a kv.AuthStore) (kv.Header, error) { return a.DeleteUser(ctx, r.Name) })
	return &pb.AuthUserDeleteResponse{Header: h}, err
}

func (s *authServer) UserChangePassword(
	ctx context.Context, r *pb.AuthUserChangePasswordRequest,
) (*pb.AuthUserChangePasswordResponse, error) {
	h, err := s.change(ctx, r, func(ctx context.Context, a kv.AuthStore) (kv.Header, error) {
		return a.SetPassword(ctx, r.Name, r.Password)
	})
	return &pb.AuthUserChangePasswordResponse{Header: h}, err
}

func (s *authServer) UserGrantRole(ctx context.Context, r *pb.AuthUserGrantRoleRequest) (*pb.AuthUserGrantRoleResponse, error) {
	h, err := s.change(ctx, r, func(ctx context.Context, a kv.AuthStore) (kv.Header, error) {
		return a.GrantRole(ctx, r.User, r.Role)
	})
	return &pb.AuthUserGrantRoleResponse{Header: h}, err
}

func (s *authServer) UserRevokeRole(ctx context.Context, r *pb.AuthUserRevokeRoleRequest) (*pb.AuthUserRevokeRoleResponse, error) {
	h, err := s.change(ctx, r, func(ctx context.Context, a kv.AuthStore) (kv.Header, error) {
		return a.RevokeRole(ctx, r.Name, r.Role)
	})
	return &pb.AuthUserRevokeRoleResponse{Header: h}, err
}

func (s *authServer) RoleAdd(ctx context.Context, r *pb.AuthRoleAddRequest) (*pb.AuthRoleAddResponse, error) {
	h, err := s.change(ctx, r, func(ctx context.Context, a kv.AuthStore) (kv.Header, error) { return a.AddRole(ctx, r.Name) })
	return &pb.AuthRoleAddResponse{Header: h}, err
}

func (s *authServer) RoleGet(ctx context.Context, r *pb.AuthRoleGetRequest) (*pb.AuthRoleGetResponse, error) {
	var role kv.AuthRole
	h, err := s.change(ctx, r, func(ctx context.Context, a kv.AuthStore) (h kv.Header, err error) {
		role, h, err = a.AuthRole(ctx, r.Role)
		return h, err
	})
	resp := &pb.AuthRoleGetResponse{Header: h}
	for _, p := range role.Permissions {
		resp.Perm = append(resp.Perm, &authpb.Permission{
			PermType: authpb.Permission_Type(p.Access), Key: p.Key, RangeEnd: p.End,
		})
	}
	return resp, err
}

func (s *authServer) RoleList(ctx context.Context, r *pb.AuthRoleListRequest) (*pb.AuthRoleListResponse, error) {
	var roles []string
	h, err := s.change(ctx, r, func(ctx context.Context, a kv.AuthStore) (h kv.Header, err error) {
		roles, h, err = a.AuthRoles(ctx)
		return h, err
	})
	return &pb.AuthRoleListResponse{Header: h, Roles: roles}, err
}

func (s *authServer) RoleDelete(ctx context.Context, r *pb.AuthRoleDeleteRequest) (*pb.AuthRoleDeleteResponse, error) {
	h, err := s.change(ctx, r, func(ctx context.Context, a kv.AuthStore) (kv.Header, error) { return a.DeleteRole(ctx, r.Role) })
	return &pb.AuthRoleDeleteResponse{Header: h}, err
}

func (s *authServer) RoleGrantPermission(
	ctx context.Context, r *pb.AuthRoleGrantPermissionRequest,
) (*pb.AuthRoleGrantPermissionResponse, error) {
	h, err := s.change(ctx, r, func(ctx context.Context, a kv.AuthStore) (kv.Header, error) {
		if r.Perm == nil { // check the right first, as for a valid request
			if err := a.Authorize(ctx, kv.ManageAuth); err != nil {
				return kv.Header{}, err
			}
			return kv.Header{}, kv.ErrPermissionNotGiven
		}
		return a.GrantPermission(ctx, r.Name, kv.Permission{
			Access: kv.Access(min(uint32(r.Perm.PermType), math.MaxUint8)), Key: r.Perm.Key, End: r.Perm.RangeEnd,
		})
	})
	return &pb.AuthRoleGrantPermissionResponse{Header: h}, err
}

func (s *authServer) RoleRevokePermission(
	ctx context.Context, r *pb.AuthRoleRevokePermissionRequest,
) (*pb.AuthRoleRevokePermissionResponse, error) {
	h, err := s.change(ctx, r, func(ctx context.Context, a kv.AuthStore) (kv.Header, error) {
		return a.RevokePermission(ctx, r.Role, r.Key, r.RangeEnd)
	})
	return &pb.AuthRoleRevokePermissionResponse{Header: h}, err
}
