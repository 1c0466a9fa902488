package wire

import "github.com/concord-kv/concord/kv"

// Zones describes how the voters are spread over the zones.
type Zones struct {
	Summary string `json:"summary" doc:"For example: survives the loss of any one zone. Empty if the cluster does not serve requests, or if its tolerance is unknown."`
	List    []Zone `json:"list"`
}

// Zone is the JSON form of [kv.Zone].
type Zone struct {
	Name     string `json:"name" doc:"Empty for the members without a zone."`
	Voters   int    `json:"voters"`
	Up       int    `json:"voters_up"`
	Spares   int    `json:"spares" doc:"The number of learners that the autopilot may promote."`
	Critical bool   `json:"critical" doc:"Whether the loss of this zone would stop the cluster."`
}

func fromZones(o *kv.Overview) *Zones {
	zones, summary := o.Zones()
	if zones == nil {
		return nil
	}
	out := &Zones{Summary: summary}
	for _, z := range zones {
		out.List = append(out.List, Zone(z))
	}
	return out
}
