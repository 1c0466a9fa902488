package member

import (
	"context"

	"github.com/concord-kv/concord/internal/member/writepath"
	"github.com/concord-kv/concord/internal/state/machine"
	"github.com/concord-kv/concord/kv"
)

var _ kv.AlarmAdmin = (*Node)(nil)

func (n *Node) Alarms() []kv.Alarm { return n.machine.Alarms() }

func (n *Node) SetAlarm(ctx context.Context, a kv.Alarm, raised bool) (changed bool, err error) {
	result, err := n.path.Propose(ctx, writepath.Options{Except: writepath.DuringConflict}, func(dst []byte) []byte {
		return machine.EncodeAlarm(dst, a, raised)
	})
	if err != nil {
		return false, err
	}
	return alarmResult(result)
}

func alarmResult(result any) (changed bool, err error) {
	if c, ok := result.(*bool); ok {
		return *c, nil
	}
	return false, writepath.UnexpectedResult(result)
}

func (n *Node) Downgrade() string { return n.machine.Downgrade() }

func (n *Node) SetDowngrade(ctx context.Context, version string) error {
	_, err := n.path.Write(ctx, func(dst []byte) []byte { return machine.EncodeDowngrade(dst, version) })
	return err
}
