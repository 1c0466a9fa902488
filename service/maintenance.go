package service

import (
	"context"
	"encoding/json"
	"fmt"
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/concord-kv/concord/internal/layout/servicekey"
	"github.com/concord-kv/concord/kv"
)

// Disable takes an instance out of DNS and of [Service.Healthy] until [Enable] is called.
// Deregistering it and registering it again does not enable it. The reason is optional: one line of
// at most 500 bytes.
//
// Disable returns [ErrNotRegistered] if the instance is neither registered nor disabled.
func Disable(ctx context.Context, s kv.KV, name, id, reason string) error {
	ref, err := parseRef(name, id)
	if err != nil {
		return err
	}
	if len(reason) > servicekey.MaxReason || !utf8.ValidString(reason) || strings.ContainsFunc(reason, unicode.IsControl) {
		return invalidf("invalid reason %s: must be one line of text with at most %d bytes", quote(reason), servicekey.MaxReason)
	}
	m := servicekey.MaintenanceValue{Reason: reason}
	value, _ := json.Marshal(m) // never fails for this type
	return changeMaintenance(ctx, s, ref, func(instance *kv.KeyValue, health servicekey.HealthValue) []kv.Op {
		ops := []kv.Op{{Kind: kv.OpPut, Key: ref.MaintenanceKey(), Value: value}, {Kind: kv.OpDelete, Key: ref.RetainedKey()}}
		if instance != nil {
			ops = append(ops, kv.Op{Kind: kv.OpPut, Key: ref.HealthKey(), Value: health.During(m).Value()})
		}
		return ops
	})
}

// Enable reverses [Disable] for a service instance. Health checks keep running while an instance is
// disabled, so its health is known immediately. Enable returns [ErrNotRegistered] if the instance
// is neither registered nor disabled.
func Enable(ctx context.Context, s kv.KV, name, id string) error {
	ref, err := parseRef(name, id)
	if err != nil {
		return err
	}
	return changeMaintenance(ctx, s, ref, func(instance *kv.KeyValue, health servicekey.HealthValue) []kv.Op {
		ops := []kv.Op{{Kind: kv.OpDelete, Key: ref.MaintenanceKey()}}
		switch {
		case !health.Disabled:
			return ops
		case health.CheckState == "":
			return append(ops, kv.Op{Kind: kv.OpDelete, Key: ref.HealthKey()})
		}
		return append(ops, kv.Op{Kind: kv.OpPut, Key: ref.HealthKey(), Value: health.Enabled().Value(), Lease: instance.Lease})
	})
}

// changeMaintenance disables or enables a service instance, by executing the operations that the
// callback returns. After a concurrent change, it calls the callback again.
func changeMaintenance(ctx context.Context, s kv.KV, ref servicekey.Ref, plan func(*kv.KeyValue, servicekey.HealthValue) []kv.Op) error {
	keys := [][]byte{ref.InstanceKey(), ref.HealthKey(), ref.RetainedKey(), ref.MaintenanceKey()}
	for {
		found, err := kv.GetKeys(ctx, s, 0, keys...)
		if err != nil {
			return err
		}
		instance, stored := found.KVs[0], found.KVs[1]
		if instance == nil && found.KVs[2] == nil && found.KVs[3] == nil {
			return fmt.Errorf("%s: %w", ref, ErrNotRegistered)
		}
		var health servicekey.HealthValue
		if instance != nil && stored != nil && stored.ModRevision >= instance.CreateRevision {
			health = servicekey.ParseHealth(stored.Value)
		}
		// If the instance is not registered, the callback receives zero values.
		t := kv.Txn{Success: plan(instance, health)}
		for i, k := range found.KVs[:2] {
			unchanged := kv.Compare{Key: keys[i], Target: kv.CompareMod}
			if k != nil {
				unchanged.Number = int64(k.ModRevision)
			}
			t.Compare = append(t.Compare, unchanged)
		}
		if res, err := s.Txn(ctx, t); err != nil || res.Succeeded {
			return err
		}
	}
}
