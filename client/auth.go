package client

import (
	"context"

	"go.etcd.io/etcd/api/v3/authpb"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"

	"github.com/concord-kv/concord/internal/api/extension"
	"github.com/concord-kv/concord/kv"
)

var (
	_ kv.UserStore = (*Client)(nil)
	_ kv.RoleStore = (*Client)(nil)
)

// authCall calls a method of the gRPC service Auth.
func authCall[Q proto.Message, R interface{ GetHeader() *pb.ResponseHeader }](
	ctx context.Context, c *Client, again retryPolicy, req Q,
	do func(pb.AuthClient, context.Context, Q, ...grpc.CallOption) (R, error),
) (R, kv.Header, error) {
	extension.Set(req, &extension.Request{Wanted: true})
	if again == neverRetry {
		c.preferQuorum(ctx)
	}
	resp, err := call(ctx, c, again, unary(pb.NewAuthClient, do, req))
	if err != nil {
		return resp, kv.Header{}, err
	}
	return resp, c.header(resp.GetHeader()), nil
}

// EnableAuth enables authentication.
func (c *Client) EnableAuth(ctx context.Context) (kv.Header, error) {
	_, h, err := authCall(ctx, c, neverRetry, new(pb.AuthEnableRequest), pb.AuthClient.AuthEnable)
	return h, err
}

// DisableAuth disables authentication.
func (c *Client) DisableAuth(ctx context.Context) (kv.Header, error) {
	_, h, err := authCall(ctx, c, neverRetry, new(pb.AuthDisableRequest), pb.AuthClient.AuthDisable)
	return h, err
}

// AuthStatus returns the status of authentication with a linearizable read.
func (c *Client) AuthStatus(ctx context.Context) (kv.AuthStatus, error) {
	r, h, err := authCall(ctx, c, readOnly, new(pb.AuthStatusRequest), pb.AuthClient.AuthStatus)
	return kv.AuthStatus{Header: h, Enabled: r.GetEnabled(), Revision: r.GetAuthRevision()}, err
}

// Login checks a password and returns a login token for [Config.Token]. It returns
// [kv.ErrAuthNotEnabled] if authentication is disabled.
func (c *Client) Login(ctx context.Context, user, password string) (string, error) {
	r, _, err := authCall(ctx, c, readOnly, &pb.AuthenticateRequest{Name: user, Password: password}, pb.AuthClient.Authenticate)
	return r.GetToken(), err
}

// AddUser implements [kv.UserStore]. It returns an error if u.Hash is set, because the API cannot
// transfer password hashes.
func (c *Client) AddUser(ctx context.Context, u kv.NewUser) (kv.Header, error) {
	if u.Hash != "" {
		return kv.Header{}, kv.Errorf(kv.Unsupported, "a client request must not set a password hash, only a password: %w", kv.ErrUnsupported)
	}
	req := &pb.AuthUserAddRequest{Name: u.Name, Password: u.Password, Options: &authpb.UserAddOptions{NoPassword: u.NoPassword}}
	_, h, err := authCall(ctx, c, neverRetry, req, pb.AuthClient.UserAdd)
	return h, err
}

// User implements [kv.UserStore]. [kv.User.NoPassword] is always false.
func (c *Client) User(ctx context.Context, name string) (kv.User, kv.Header, error) {
	r, h, err := authCall(ctx, c, readOnly, &pb.AuthUserGetRequest{Name: name}, pb.AuthClient.UserGet)
	return kv.User{Name: name, Roles: r.GetRoles()}, h, err
}

func (c *Client) Users(ctx context.Context) ([]string, kv.Header, error) {
	r, h, err := authCall(ctx, c, readOnly, new(pb.AuthUserListRequest), pb.AuthClient.UserList)
	return r.GetUsers(), h, err
}

func (c *Client) DeleteUser(ctx context.Context, name string) (kv.Header, error) {
	_, h, err := authCall(ctx, c, neverRetry, &pb.AuthUserDeleteRequest{Name: name}, pb.AuthClient.UserDelete)
	return h, err
}

func (c *Client) SetPassword(ctx context.Context, name, password string) (kv.Header, error) {
	req := &pb.AuthUserChangePasswordRequest{Name: name, Password: password}
	_, h, err := authCall(ctx, c, neverRetry, req, pb.AuthClient.UserChangePassword)
	return h, err
}

func (c *Client) GrantRole(ctx context.Context, user, role string) (kv.Header, error) {
	_, h, err := authCall(ctx, c, neverRetry, &pb.AuthUserGrantRoleRequest{User: user, Role: role}, pb.AuthClient.UserGrantRole)
	return h, err
}

func (c *Client) RevokeRole(ctx context.Context, user, role string) (kv.Header, error) {
	_, h, err := authCall(ctx, c, neverRetry, &pb.AuthUserRevokeRoleRequest{Name: user, Role: role}, pb.AuthClient.UserRevokeRole)
	return h, err
}

func (c *Client) AddRole(ctx context.Context, name string) (kv.Header, error) {
	_, h, err := authCall(ctx, c, neverRetry, &pb.AuthRoleAddRequest{Name: name}, pb.AuthClient.RoleAdd)
	return h, err
}

func (c *Client) AuthRole(ctx context.Context, name string) (kv.AuthRole, kv.Header, error) {
	r, h, err := authCall(ctx, c, readOnly, &pb.AuthRoleGetRequest{Role: name}, pb.AuthClient.RoleGet)
	role := kv.AuthRole{Name: name}
	for _, p := range r.GetPerm() {
		role.Permissions = append(role.Permissions, kv.Permission{Access: kv.Access(p.PermType), Key: p.Key, End: p.RangeEnd})
	}
	return role, h, err
}

func (c *Client) AuthRoles(ctx context.Context) ([]string, kv.Header, error) {
	r, h, err := authCall(ctx, c, readOnly, new(pb.AuthRoleListRequest), pb.AuthClient.RoleList)
	return r.GetRoles(), h, err
}

func (c *Client) DeleteRole(ctx context.Context, name string) (kv.Header, error) {
	_, h, err := authCall(ctx, c, neverRetry, &pb.AuthRoleDeleteRequest{Role: name}, pb.AuthClient.RoleDelete)
	return h, err
}

func (c *Client) GrantPermission(ctx context.Context, role string, p kv.Permission) (kv.Header, error) {
	req := &pb.AuthRoleGrantPermissionRequest{Name: role, Perm: &authpb.Permission{
		PermType: authpb.Permission_Type(p.Access), Key: p.Key, RangeEnd: p.End,
	}}
	_, h, err := authCall(ctx, c, neverRetry, req, pb.AuthClient.RoleGrantPermission)
	return h, err
}

func (c *Client) RevokePermission(ctx context.Context, role string, key, end []byte) (kv.Header, error) {
	req := &pb.AuthRoleRevokePermissionRequest{Role: role, Key: key, RangeEnd: end}
	_, h, err := authCall(ctx, c, neverRetry, req, pb.AuthClient.RoleRevokePermission)
	return h, err
}
