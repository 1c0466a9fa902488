package machine

import "testing"

func TestFullMemoryWaitsForViewsOncePerCompaction(t *testing.T) {
	waits := 0
	m := newTestMachineWith(t, Options{MemoryLimit: roomInterval, Await: func(func() bool) { waits++ }})
	large := string(make([]byte, roomInterval))
	m.put("k", large)
	v := m.View()
	defer v.Close()
	revision := m.put("k", large).Revision
	wantEqual(t, "waits before the compaction", waits, 0)
	m.mustApply(EncodeCompact(nil, revision))
	for range 2 {
		m.put("k", large)
		wantEqual(t, "waits after the compaction", waits, 1)
	}
}
