package main

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"filippo.io/age"

	"github.com/concord-kv/concord/internal/setup"
	"github.com/concord-kv/concord/test/harness/fakes3"
	"github.com/concord-kv/concord/test/harness/need"
)

func TestSetupKeepsKeysInSimilarDirectory(t *testing.T) {
	m := newSite(t).machine("n1")
	m.check(os.MkdirAll(filepath.Join(m.home, "keys.old"), 0o700))
	m.check(os.WriteFile(filepath.Join(m.home, "concord.yaml"), []byte("tls-authority: keys.old\n"), 0o600))
	m.run(4, "use the keys in keys.old; nothing was changed", "", m.initArgs("--restore", "missing")...)
}

// A new machine restores a time of one of two clusters from an encrypted bucket that only its
// settings describe.
func TestInitRestoresChosenState(t *testing.T) {
	need.Long(t)
	const bucket = "s3://" + fakes3.Bucket + "/prod"
	s := newSite(t)
	//lint:ignore SA1019 most users have such a key
	key, err := age.GenerateX25519Identity()
	s.check(err)
	s.check(os.WriteFile(filepath.Join(s.dir, "backup.key"), []byte(key.String()), 0o600))
	text := fmt.Sprintf("backup-to: %s\nbackup-recipient: %s\nbackup-s3-endpoint: %s\nbackup-s3-region: test\nbackup-s3-credentials: aws\n",
		bucket, key.Recipient(), fakes3.Start(t, false).URL)
	credentials := "[default]\naws_access_key_id = " + fakes3.AccessKey + "\naws_secret_access_key = " + fakes3.SecretKey + "\n"
	old, other, restored := s.machine("old"), s.machine("other"), s.machine("new")
	for _, m := range []*siteMachine{old, other, restored} {
		s.check(os.Mkdir(m.home, 0o700))
		s.check(os.WriteFile(filepath.Join(m.home, "concord.yaml"), []byte(text), 0o600))
		s.check(os.WriteFile(filepath.Join(m.home, "aws"), []byte(credentials), 0o600))
	}
	session := func(m *siteMachine, value string) { // a member uploads its last changes when it stops
		m.start(m.initArgs()).await("Started " + m.name)
		s.until(`last verified backup \S+ ago`, "cluster", "status", "--profile", m.home)
		m.root(0, "", "put", "a", value)
		s.check(m.process.Terminate())
	}
	session(old, "right")
	at := time.Now().UTC().Format(time.RFC3339Nano)
	session(other, "other")
	session(old, "mistake")
	state, err := setup.Layout{Dir: old.home}.LoadState()
	s.check(err)

	restore := func(flags ...string) []string {
		ignored := []string{"AWS_ENDPOINT_URL=http://" + other.clients, "AWS_EC2_METADATA_DISABLED=true"}
		return slices.Concat(ignored, restored.initArgs("--restore", bucket, "--identity", "backup.key"), flags)
	}
	s.run(2, "--at requires --start and --restore", "", restored.initArgs("--at", at)...)
	s.run(2, "2 clusters.*--cluster-id", "", restore()...)
	for range 2 {
		restored.start(restore("--cluster-id", state.ClusterID, "--at", at, "--bump-revision", "0")).await("Started new")
		restored.root(0, "^right", "get", "a")
		s.check(restored.process.Terminate())
	}
	s.run(4, "contains the data of a member", "", restore("--cluster-id", state.ClusterID, "--at", "1s")...)
}
