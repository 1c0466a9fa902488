package destination

import "testing"

func TestPrivateDirectories(t *testing.T) {
	const mounts = "1 0 8:1 / / rw\n2 1 8:1 /var/tmp/systemd-private-0-concord.service-0/tmp /var/tmp rw\n3 2 0:5 / /var/tmp/nfs rw\n"
	for dir, want := range map[string]bool{"/var/tmp": true, "/var/tmp/b": true, "/var/tmp2": false, "/var/tmp/nfs/b": false, "/srv": false} {
		if isPrivate(dir, mounts) != want {
			t.Errorf("%s is private: %v", dir, !want)
		}
	}
}
