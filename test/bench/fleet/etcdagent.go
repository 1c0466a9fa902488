package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"strconv"
	"time"

	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"

	"github.com/concord-kv/concord/service"
	"github.com/concord-kv/concord/test/harness/cluster"
)

const (
	// reportTTL is the time after which Concord forgets a report.
	reportTTL = 20 * time.Second
	// retryPause precedes the repetition of a watch or a wait that etcd's client has given up.
	retryPause = 500 * time.Millisecond
)

var errSessionEnded = errors.New("the lease is lost")

// etcdAgent does the work of concordAgent with etcd's Go client. The report, the instance and the
// lock each have a lease with Concord's TTL.
type etcdAgent struct {
	client *clientv3.Client
	ttl    time.Duration
}

func (a etcdAgent) newSession(ttl time.Duration) (*concurrency.Session, error) {
	return concurrency.NewSession(a.client, concurrency.WithTTL(int(ttl.Seconds())))
}

// follow passes the keys with a prefix to apply as puts, and then each change.
func (a etcdAgent) follow(ctx context.Context, prefix string, apply func([]*clientv3.Event) error) error {
	first, err := a.client.Get(ctx, prefix, clientv3.WithPrefix())
	if err != nil {
		return err
	}
	var puts []*clientv3.Event
	for _, pair := range first.Kvs {
		puts = append(puts, &clientv3.Event{Type: mvccpb.PUT, Kv: pair})
	}
	if err := apply(puts); err != nil {
		return err
	}
	// etcd's client logs in for each new stream, and ends its watches if that fails in an election.
	for next := first.Header.Revision + 1; ; {
		for response := range a.client.Watch(ctx, prefix, clientv3.WithPrefix(), clientv3.WithRev(next)) {
			if err := response.Err(); err != nil {
				slog.Warn("a watch of etcd has failed", "error", err)
				continue
			}
			if err := apply(response.Events); err != nil {
				return err
			}
			for _, event := range response.Events {
				next = event.Kv.ModRevision + 1
			}
		}
		if err := cluster.Pause(ctx, retryPause); err != nil {
			return err
		}
	}
}

func (a etcdAgent) followConfig(ctx context.Context, seen func(version int)) error {
	session, err := a.newSession(reportTTL)
	if err != nil {
		return err
	}
	reportKey := fmt.Sprintf("%s%x", reportPrefix, session.Lease())
	return a.follow(ctx, configPrefix, func(events []*clientv3.Event) error {
		for _, event := range events {
			if string(event.Kv.Key) != versionKey {
				continue
			}
			version, err := strconv.Atoi(string(event.Kv.Value))
			if err != nil {
				return err
			}
			seen(version)
			// etcd's client does not repeat a put that a stopped member may have received.
			err = cluster.Retry(ctx, timeout, func(ctx context.Context) error {
				_, err := a.client.Put(ctx, reportKey, strconv.Itoa(version), clientv3.WithLease(session.Lease()))
				return err
			})
			if err != nil {
				return err
			}
		}
		return nil
	})
}

func (a etcdAgent) followService(ctx context.Context, name string, seen func(digest)) error {
	instances := map[string]service.Instance{}
	var sum digest
	return a.follow(ctx, service.Prefix+name+"/", func(events []*clientv3.Event) error {
		for _, event := range events {
			key := string(event.Kv.Key)
			if old, ok := instances[key]; ok {
				sum -= digestOf(old.ID)
				delete(instances, key)
			}
			if event.Type == mvccpb.DELETE {
				continue
			}
			var in service.Instance
			if err := json.Unmarshal(event.Kv.Value, &in); err != nil {
				return err
			}
			instances[key] = in
			sum += digestOf(in.ID)
		}
		seen(sum)
		return nil
	})
}

func (a etcdAgent) holdLock(ctx context.Context, name string) error {
	session, err := a.newSession(a.ttl)
	if err != nil {
		return err
	}
	// The context of the session also ends the wait, which does not notice a lost lease itself.
	for session.Ctx().Err() == nil {
		err := concurrency.NewMutex(session, name).Lock(session.Ctx())
		if err == nil {
			break
		}
		slog.Warn("the wait for a lock of etcd has failed", "error", err)
		if err := cluster.Pause(ctx, retryPause); err != nil {
			return err
		}
	}
	select {
	case <-session.Done():
		return errSessionEnded
	case <-ctx.Done():
		return nil
	}
}

func (a etcdAgent) register(ctx context.Context, in service.Instance) (func(context.Context) error, error) {
	value, err := json.Marshal(in)
	if err != nil {
		return nil, err
	}
	session, err := a.newSession(a.ttl)
	if err != nil {
		return nil, err
	}
	_, err = a.client.Put(ctx, service.Prefix+in.Service+"/"+in.ID, string(value), clientv3.WithLease(session.Lease()))
	return func(context.Context) error { return session.Close() }, err
}

func (a etcdAgent) close() {
	_ = a.client.Close() // errors no longer matter after the measurement
}
