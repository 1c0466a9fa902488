package simulator

import "github.com/concord-kv/concord/kv"

// tokenWatch checks that a watch ends when its access token loses the read permission. It ignores
// key changes.
type tokenWatch struct {
	caller     *kv.Caller
	request    kv.WatchRequest
	member     *member
	generation uint64
	changed    <-chan struct{}
}

// maxTokenWatches is the maximum number of concurrent watches that use an access token.
const maxTokenWatches = 6

// startTokenWatch is called when member m has applied an entry. With a probability of 5%, it starts
// a watch with an access token on m.
func (s *simulation) startTokenWatch(m *member) {
	p := &s.workload
	if len(p.credentials) == 0 || len(p.tokenWatches) >= maxTokenWatches || !s.latencyRand.chance(0.05) {
		return
	}
	o := &tokenWatch{caller: pick(s.latencyRand, p.credentials...).caller(), request: kv.WatchRequest{Key: []byte("k001")}, member: m, generation: m.generation}
	o.changed = m.process.machine.AuthChanged()
	v := m.process.machine.ViewAs(o.caller)
	defer v.Close()
	if v.AuthorizeRange(o.request.Key, o.request.End) == nil {
		p.tokenWatches = append(p.tokenWatches, o)
	}
}

// checkTokenWatches ends the watches on m whose access token has lost the permission.
func (s *simulation) checkTokenWatches(m *member) {
	s.startTokenWatch(m)
	left := s.workload.tokenWatches[:0]
	for _, o := range s.workload.tokenWatches {
		if o.member == m && o.generation == m.generation && !o.isAuthorized(s) || o.member.generation != o.generation || !o.member.running() {
			continue
		}
		left = append(left, o)
	}
	s.workload.tokenWatches = left
}

func (o *tokenWatch) isAuthorized(s *simulation) bool {
	reported := false
	select {
	case <-o.changed:
		reported = true
		o.changed = o.member.process.machine.AuthChanged()
	default:
	}
	v := o.member.process.machine.ViewAs(o.caller)
	defer v.Close()
	err := v.AuthorizeWatch(&o.request)
	if err != nil && !reported {
		violate("watch of %q at %s is no longer authorized (%v), but AuthChanged has not reported a change", o.caller.User, o.member, err)
	}
	if err != nil {
		s.stats.canceledWatches++
	}
	return err == nil
}
