package member_test

import (
	"errors"
	"testing"

	"github.com/concord-kv/concord/internal/member"
	"github.com/concord-kv/concord/kv"
)

// The registry writes the states of many services in one transaction.
func TestQuotaDoesNotStopRegistry(t *testing.T) {
	t.Parallel()
	n, err := member.Open(t.Context(), member.Config{Dir: t.TempDir()})
	if err != nil {
		t.Fatal(err)
	}
	defer n.Close()
	if _, err := n.Capabilities().Quotas.SetQuota(t.Context(), kv.QuotaChange{Prefix: "a/", MaxBytes: new(int64(1))}); err != nil {
		t.Fatal(err)
	}
	txn := kv.Txn{Success: []kv.Op{{Kind: kv.OpPut, Key: []byte("a/health")}}}
	if _, err := n.Txn(t.Context(), txn); !errors.Is(err, kv.ErrQuotaExceeded) {
		t.Errorf("a client got %v, want %v", err, kv.ErrQuotaExceeded)
	}
	if _, err := (member.RegistryHost{Node: n}).Txn(t.Context(), txn); err != nil {
		t.Errorf("the registry got %v", err)
	}
}
