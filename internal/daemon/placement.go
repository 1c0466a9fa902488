package daemon

import (
	"strconv"
	"strings"

	"github.com/concord-kv/concord"
	"github.com/concord-kv/concord/internal/input/usererr"
	"github.com/concord-kv/concord/kv"
)

// Placement contains the settings that decide whether a member gets a vote.
type Placement struct {
	Zone      string   `set:"zone" usage:"failure domain of this member, such as a data center; the autopilot spreads the voters over the zones"`
	ZoneList  []string `set:"zone-list" usage:"zones of the members NAME-0, NAME-1 and so on, for members that share their settings; the list is repeated for higher numbers"`
	NeverVote bool     `set:"never-vote" usage:"remain a learner, for example in a distant region; the member only joins an existing cluster"`

	zone string // from Zone or ZoneList
}

func (p *Placement) check(s *Settings) error {
	if p.NeverVote && s.Cluster.Name == "" && len(s.Peers.All) == 0 {
		return usererr.Usagef("--never-vote requires --cluster or --peers")
	}
	if err := kv.CheckZone(p.Zone); err != nil {
		return usererr.Usagef("--zone: %w", err)
	}
	p.zone = p.Zone
	if len(p.ZoneList) == 0 {
		return nil
	}
	if p.Zone != "" {
		return usererr.Usagef("--zone and --zone-list cannot be combined")
	}
	for _, zone := range p.ZoneList {
		if err := kv.CheckZone(zone); err != nil {
			return usererr.Usagef("--zone-list: %w", err)
		} else if zone == "" {
			return usererr.Usagef("--zone-list contains an empty zone")
		}
	}
	dash := strings.LastIndexByte(s.Name, '-')
	number, err := strconv.ParseUint(s.Name[dash+1:], 10, 32)
	if dash < 0 || err != nil {
		return usererr.Usagef("--zone-list requires a --name that ends with a dash and a number, such as concord-0")
	}
	p.zone = p.ZoneList[number%uint64(len(p.ZoneList))]
	return nil
}

func (p *Placement) options() []concord.Option {
	if p.NeverVote {
		return []concord.Option{concord.Zone(p.zone), concord.NeverVote()}
	}
	return []concord.Option{concord.Zone(p.zone)}
}
