package config

import (
	"testing"

	"github.com/concord-kv/concord/internal/api/wire"
)

func TestIsFull(t *testing.T) {
	members := map[rune]wire.MemberStatus{
		'+': {Report: &wire.Report{}},
		'm': {Report: &wire.Report{Memory: wire.Memory{Full: true}}},
		'd': {Report: &wire.Report{Disk: wire.Disk{Full: true}}},
		'l': {Report: &wire.Report{}, Member: wire.Member{Learner: true}},
		'-': {},
	}
	for cluster, want := range map[string]bool{"+++": false, "++m": false, "+--": false, "+md": true, "+m-": true, "+mml": true} {
		s := wire.Status{Health: wire.Health{Voters: 3}}
		for _, kind := range cluster {
			s.Members = append(s.Members, members[kind])
		}
		got := isFull(&s)
		if got != want {
			t.Errorf("isFull(%s) = %v, want %v", cluster, got, want)
		}
	}
}
