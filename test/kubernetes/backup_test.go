package kubernetes

import (
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
)

func TestBackupValues(t *testing.T) {
	const values = "backup.to=s3://b/prod,backup.interval=1h,backup.recipients={age1a,age1b},backup.keep.all=24h,backup.keep.daily=0" +
		",backup.s3.endpoint=https://s3.example.com,backup.s3.secretName=s3,backup.s3.caSecretName=ca,serviceAccountName=writer"
	want := map[string]string{
		"TO": "s3://b/prod", "INTERVAL": "1h", "RECIPIENT": "age1a,age1b", "KEEP_ALL": "24h", "KEEP_DAILY": "0",
		"S3_ENDPOINT": "https://s3.example.com", "S3_CA": "/etc/concord/backup-ca/ca.crt",
	}
	checkReferences(t, mustRender(t, "concord", "--set", values+",serviceMonitor.enabled=true"))
	for _, further := range []string{"", ",replicas=1,maintenance=true"} { // a restore needs the settings too
		pod := mustRender(t, "concord", "--set", values+further).set.Spec.Template.Spec
		got := map[string]string{}
		for _, variable := range pod.Containers[0].Env {
			if name, ok := strings.CutPrefix(variable.Name, "CONCORD_BACKUP_"); ok {
				got[name] = variable.Value
			}
		}
		if diff := cmp.Diff(want, got); diff != "" {
			t.Errorf("variables (-want +got):\n%s", diff)
		}
		names := []string{pod.Containers[0].EnvFrom[3].SecretRef.Name, pod.Volumes[0].Secret.SecretName, pod.ServiceAccountName}
		if diff := cmp.Diff([]string{"s3", "ca", "writer"}, names); diff != "" {
			t.Errorf("credentials, authority and service account (-want +got):\n%s", diff)
		}
	}
	for value, want := range map[string]string{
		"backup.to=s3://b,mode=etcd": "requires the mode serve", "backup.to=b": "to", "backup.keep.yearly=1": "yearly",
		"backup.recipients={AGE-SECRET-KEY-1}": "recipients",
	} {
		if _, err := template("concord", "--set", value); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("--set %s: got error %v, want one with %q", value, err, want)
		}
	}
}

// Helm reads the numbers of a values file as floats.
func TestLargeRetentionInValuesFile(t *testing.T) {
	pod := mustRender(t, "concord", "-f", "test/kubernetes/testdata/large-retention.yaml").set.Spec.Template.Spec
	got := map[string]string{}
	for _, variable := range pod.Containers[0].Env {
		got[variable.Name] = variable.Value
	}
	if days := got["CONCORD_BACKUP_KEEP_DAILY"]; days != "1000000" {
		t.Errorf("CONCORD_BACKUP_KEEP_DAILY: got %q, want 1000000", days)
	}
}
