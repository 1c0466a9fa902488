package machine

import "testing"

func TestPrefixWrittenIgnoresOtherKeys(t *testing.T) {
	m := newTestMachineWith(t, Options{Prefix: "services/"})
	m.put("services", "")
	wantEqual(t, "written after a put of another key", isClosed(m.PrefixWritten()), false)
	for _, key := range []string{"services/a", "services/b"} {
		m.put(key, "")
		wantEqual(t, "written after a put of "+key, isClosed(m.PrefixWritten()), true)
	}
}
