package etcdapi

import (
	"bytes"
	"context"
	"errors"

	"go.etcd.io/etcd/api/v3/mvccpb"
	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/concord-kv/concord/internal/api/etcdapi/lockpb"
	"github.com/concord-kv/concord/internal/sys/workqueue"
	"github.com/concord-kv/concord/kv"
)

// electionServer implements the service v3electionpb.Election. It uses the same
// keys as etcd's client/v3/concurrency: one key per candidate, with a common
// prefix. The leader is the candidate whose key has the lowest create revision.
type electionServer struct {
	*API
	leaderKey, leaderResponse protoreflect.MessageDescriptor
}

// campaign creates the candidate's key, or updates its value. It then waits until this key is the
// oldest key of the election. Unlike etcd, campaign returns an error if the key is deleted during
// the wait.
func (s electionServer) campaign(ctx context.Context, r, resp lockpb.Message) error {
	ctx, lease, err := s.session(ctx, r.Int64("lease"))
	if err != nil {
		return err
	}
	put := kv.Op{Kind: kv.OpPut, Value: r.Bytes("value"), Lease: lease}
	c, err := s.enqueue(ctx, r.Bytes("name"), put)
	if err != nil {
		return err
	}
	ctx = workqueue.Started(ctx)
	c.isPrivate = r.Int64("lease") == 0
	if c.old != nil && !bytes.Equal(c.old.Value, put.Value) {
		put.Key = c.key
		if _, err := s.write(ctx, c.created, put); err != nil {
			s.release(ctx, &c)
			return err
		}
	}
	if !c.oldest {
		if _, err := s.await(ctx, &c); errors.Is(err, errKeyDeleted) {
			return errNotElected
		} else if err != nil {
			return err
		}
	}
	leader := lockpb.NewMessage(s.leaderKey).
		With("name", r.Bytes("name")).With("key", c.key).With("rev", int64(c.created)).With("lease", int64(lease))
	resp.With("leader", leader).With("header", s.header(c.at, false).ProtoReflect())
	return nil
}

func (s electionServer) write(ctx context.Context, rev kv.Revision, put kv.Op) (kv.Header, error) {
	res, err := s.store.Txn(ctx, kv.Txn{
		Compare: []kv.Compare{{Key: put.Key, Target: kv.CompareCreate, Number: int64(rev)}},
		Success: []kv.Op{put},
	})
	if err == nil && !res.Succeeded {
		err = errNotElected
	}
	return res.Header, err
}

// proclaim changes the value of the leader's key.
func (s electionServer) proclaim(ctx context.Context, r, resp lockpb.Message) error {
	leader, ok := r.Sub("leader")
	if !ok {
		return errNoLeaderKey
	}
	ctx, lease, err := s.session(ctx, leader.Int64("lease"))
	if err != nil {
		return err
	}
	at, err := s.write(ctx, kv.Revision(leader.Int64("rev")), kv.Op{
		Kind: kv.OpPut, Key: leader.Bytes("key"), Value: r.Bytes("value"), Lease: lease,
	})
	if err != nil {
		return err
	}
	resp.With("header", s.header(at, false).ProtoReflect())
	return nil
}

// resignLeader deletes the leader's key. If the key does not exist,
// resignLeader returns no error.
func (s electionServer) resignLeader(ctx context.Context, r, resp lockpb.Message) error {
	leader, ok := r.Sub("leader")
	if !ok {
		return errNoLeaderKey
	}
	res, err := s.resign(ctx, leader.Bytes("key"), kv.Revision(leader.Int64("rev")))
	if err != nil {
		return err
	}
	resp.With("header", s.header(res.Header, false).ProtoReflect())
	return nil
}

// leader returns the leader's key.
func (s electionServer) leader(ctx context.Context, r, resp lockpb.Message) error {
	prefix, _ := candidateKey(r.Bytes("name"), 0)
	res, err := s.store.Range(ctx, oldestKey(prefix))
	switch {
	case err != nil:
		return err
	case len(res.KVs) == 0:
		return errNoElectedLeader
	}
	s.fillLeader(resp, res.Header, &res.KVs[0])
	return nil
}

func (s electionServer) fillLeader(resp lockpb.Message, at kv.Header, leader *kv.KeyValue) {
	resp.With("header", s.header(at, false).ProtoReflect())
	resp.With("kv", fromKV(new(mvccpb.KeyValue), leader, false).ProtoReflect())
}

// observe sends the current leader's key, and then each new leader and each new
// value, until ctx ends.
func (s electionServer) observe(ctx context.Context, r lockpb.Message, stream grpc.ServerStream) error {
	prefix, _ := candidateKey(r.Bytes("name"), 0)
	send := func(at kv.Header, leader *kv.KeyValue) error {
		resp := lockpb.NewMessage(s.leaderResponse)
		s.fillLeader(resp, at, leader)
		return stream.SendMsg(proto.Message(resp.Interface()))
	}
	s.gate.KeepLogin(ctx, CredentialsOf(ctx))
	var last kv.KeyValue
	for {
		at, leader, err := s.waitLeader(ctx, prefix)
		// If a compaction ends the watch, this loop reads the election's leader again. Do not send
		// an unchanged leader to the client twice.
		if err == nil && (leader.ModRevision != last.ModRevision || !bytes.Equal(leader.Key, last.Key)) {
			last = leader
			err = send(at, &leader)
		}
		if err == nil {
			err = s.follow(ctx, at.Revision, &last, send)
		}
		if err != nil && !errors.Is(err, kv.ErrCompacted) {
			return err
		}
	}
}

// waitLeader waits until there is a leader.
func (s electionServer) waitLeader(ctx context.Context, prefix []byte) (kv.Header, kv.KeyValue, error) {
	res, err := s.store.Range(ctx, oldestKey(prefix))
	if err != nil || len(res.KVs) > 0 {
		return res.Header, first(res.KVs), err
	}
	leader, err := s.firstEvent(ctx, kv.WatchRequest{
		Key: prefix, End: kv.Prefix(prefix), Start: res.Header.Revision + 1, NoDelete: true,
	})
	return kv.Header{Revision: leader.ModRevision}, leader, err
}

func first(kvs []kv.KeyValue) kv.KeyValue {
	if len(kvs) == 0 {
		return kv.KeyValue{}
	}
	return kvs[0]
}

// follow sends each change of the leader's key after revision rev, until the key is deleted. After
// each change, follow updates *leader.
func (s electionServer) follow(ctx context.Context, rev kv.Revision, leader *kv.KeyValue, send func(kv.Header, *kv.KeyValue) error) error {
	for batch, err := range s.store.Watch(ctx, kv.WatchRequest{Key: leader.Key, Start: rev + 1}) {
		if err != nil {
			return err
		}
		for i := range batch.Events {
			e := &batch.Events[i]
			if e.Type == kv.DeleteEvent {
				return nil
			}
			*leader = e.KV
			if err := send(kv.Header{Revision: batch.Revision}, &e.KV); err != nil {
				return err
			}
		}
	}
	return context.Cause(ctx)
}
