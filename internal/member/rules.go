package member

import (
	"context"

	"github.com/concord-kv/concord/internal/member/rules"
	"github.com/concord-kv/concord/kv"
)

func newRulesHost(n *Node) *rules.Host {
	return &rules.Host{
		Machine: n.machine, Log: n.log, Compile: n.cfg.CompileSchema, Barrier: n.barrier, Caller: n.caller, Authorize: n.Authorize,
		Propose: func(ctx context.Context, encode func([]byte) []byte) (any, error) {
			if err := n.conflictError(); err != nil {
				return nil, err
			}
			return n.propose(ctx, nil, encode)
		},
	}
}

// checkRules returns the verdict with which n proposes t. size is the size of t in bytes.
func checkRules(ctx context.Context, n *Node, t *kv.Txn, size int64) rules.Check {
	check := n.rules.Check(ctx, t)
	if len(t.Compare) > 0 && n.machine.HasQuota(t.Compare[0].Key) {
		_, check.Worker = n.jobMemory(t, size)
	}
	return check
}
