package doctor

import "github.com/concord-kv/concord/internal/keys/wiring"

func (d *Doctor) ObserveActivity(a wiring.Activity) { d.host.Events.ObserveActivity(a) }
