package workloads

import (
	"context"
	"fmt"

	"github.com/concord-kv/concord/internal/diagnosis/kinds"
	"github.com/concord-kv/concord/internal/keys/pager"
	"github.com/concord-kv/concord/internal/keys/wiring"
	"github.com/concord-kv/concord/internal/text/deepjson"
	"github.com/concord-kv/concord/kv"
)

// rejections returns a finding for each program that has rejected its newest configuration.
func rejections(ctx context.Context, s kv.KV) (found findings, _ error) {
	const maxPrograms = 30
	isListed := map[string]bool{}
	for page, err := range pager.Pages(ctx, s, pager.Prefix(wiring.ReadersPrefix)) {
		if err != nil {
			return nil, err
		}
		for _, k := range page.KVs {
			var r kv.ConfigReader
			_ = deepjson.Unmarshal(k.Value, &r) // an invalid report rejects nothing
			if r.Rejected != 0 && !isListed[r.Name] && len(found) < maxPrograms {
				isListed[r.Name] = true
				found = append(found, rejectionOf(&r))
			}
		}
	}
	return found, nil
}

func rejectionOf(r *kv.ConfigReader) kv.Finding {
	problem := fmt.Sprintf("the program %.100q could not apply its configuration of revision %d", r.Name, r.Rejected)
	if r.Ended {
		problem += ", and has ended"
	} else if r.Revision != 0 {
		problem += fmt.Sprintf(", and still uses that of revision %d", r.Revision)
	}
	f := kv.NewFinding(kinds.Configuration, r.Name, problem,
		"correct the keys, or the program and its files; the list shows the reason")
	f.Command = "concord readers"
	f.Key = wiring.ReadersPrefix
	f.Detail = fmt.Sprintf("instance %.100q: %s", r.Instance, r.Reason)
	return f
}
