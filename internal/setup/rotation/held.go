package rotation

import (
	"context"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/concord-kv/concord/internal/member/keyhost"
	"github.com/concord-kv/concord/internal/setup"
	"github.com/concord-kv/concord/kv"
)

// holding identifies the root token that this machine has in the state s.
func (f *Files) holding(s *state) keyhost.Holding {
	if id, err := kv.ParseSecretToken(s.Token); err == nil {
		return keyhost.Holding{Token: id.String(), Join: s.Join}
	}
	id, _ := os.ReadFile(filepath.Join(f.first, setup.TokenIDFile)) // stored keys of 0.5.0 lack it
	return keyhost.Holding{Token: strings.TrimSpace(string(id))}
}

func (s *service) Holdings(ctx context.Context, names []string) map[string]keyhost.Holding {
	// The timeout is short because one offboarding asks several times, also if a member is down.
	ctx, cancel := context.WithTimeout(ctx, s.host.Unit)
	defer cancel()
	var members []participant
	count := map[string]int{}
	for _, m := range s.host.Machine.Members() {
		if slices.Contains(names, m.Name) {
			members = append(members, participant{Member: m})
			count[m.Name]++
		}
	}
	_ = each(members, func(p *participant) error { return s.ask(ctx, p) }) // a silent member has an empty report
	all := map[string]keyhost.Holding{}
	for _, p := range members {
		if count[p.Name] == 1 { // a member cannot speak for another one with its name
			all[p.Name] = keyhost.Holding{Token: p.report.Token, Join: p.report.Join}
		}
	}
	return all
}
