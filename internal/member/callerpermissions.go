package member

import (
	"context"

	"github.com/concord-kv/concord/kv"
)

func (n *Node) callerPermissions(ctx context.Context) (roles []string, permissions []kv.Permission, err error) {
	s := n.machine.Subject(n.caller(ctx))
	return s.Permissions()
}
