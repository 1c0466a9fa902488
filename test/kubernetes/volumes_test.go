//go:build netns

package kubernetes

import (
	"maps"
	"strings"
	"testing"
)

const (
	createBackup  = "kubectl exec concord-0 -- concord backup create"
	restoreBackup = "concord backup verify"
)

// TestRestoreAndEnlarge follows the sections of the manual about backups and larger volumes.
func TestRestoreAndEnlarge(t *testing.T) {
	t.Parallel()
	k := newKube(t)
	k.manual("concord init")
	k.manual("helm install concord")
	k.waitHealthy(3)
	token := k.manual("kubectl exec concord-0 -- concord token create")
	k.run("kubectl exec concord-0 -- concord put k saved")
	k.manual(createBackup)
	k.run("kubectl exec concord-0 -- concord put k later")

	k.manual(restoreBackup)
	ids := k.waitHealthy(3)
	k.checkRestored()

	check := k.startClient("kube/ca.pem", token)
	pods := maps.Clone(k.pods)
	k.manual("kubectl patch pvc")
	if !maps.Equal(k.pods, pods) {
		t.Error("pods were replaced when the volumes were enlarged")
	}
	sizes := maps.Clone(k.claims)
	sizes["the template"] = *k.set.Spec.VolumeClaimTemplates[0].Spec.Resources.Requests.Storage()
	for name, size := range sizes {
		if got := size.String(); got != "8Gi" {
			t.Errorf("size of %s: got %s, want 8Gi", name, got)
		}
	}
	k.checkMembers(ids)
	check()
}

// TestRestoreEtcd restores a backup in the mode etcd, and adds a second member.
func TestRestoreEtcd(t *testing.T) {
	t.Parallel()
	k := newKube(t)
	k.manual("helm install store")
	k.waitHealthy(3)
	names := strings.NewReplacer("concord-", "store-etcd-", "upgrade concord", "upgrade store", "statefulset/concord", "statefulset/store-etcd")
	k.run("kubectl exec store-etcd-0 -- concord put k saved")
	k.run(names.Replace(k.block(createBackup)[0]))
	k.run("kubectl exec store-etcd-0 -- concord put k later")

	steps := k.block(restoreBackup)
	for _, line := range steps[:len(steps)-2] {
		k.run(names.Replace(line))
	}
	second := strings.NewReplacer("store-etcd-3", "store-etcd-1", "replicas=4", "replicas=2")
	for _, line := range k.block("kubectl exec store-etcd-0 -- concord cluster add") {
		k.run(second.Replace(line))
	}
	k.checkRestored()
}

// checkRestored checks that each member has the value from the backup.
func (k *kube) checkRestored() {
	k.t.Helper()
	for name := range k.pods {
		if got := strings.TrimSpace(k.run("kubectl exec " + name + " -- concord get k")); got != "saved" {
			k.t.Errorf("value at %s: got %q, want saved", name, got)
		}
	}
}
