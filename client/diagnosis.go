package client

import (
	"context"
	"net/url"
	"strconv"

	"github.com/concord-kv/concord/internal/api/wire"
	"github.com/concord-kv/concord/kv"
)

// Diagnose returns the problems of the cluster. It needs the right [kv.ReadTelemetry], but no quorum.
func (c *Client) Diagnose(ctx context.Context, r kv.DiagnosisRequest) (kv.Diagnosis, error) {
	query := url.Values{"keys": {strconv.FormatBool(r.Keys)}, "files": {strconv.FormatBool(r.Files)}}
	if r.Since > 0 {
		query.Set("since", r.Since.String())
	}
	if len(c.endpoints()) > 1 { // selects a member with a majority, if there is one
		if _, err := c.ClusterStatus(ctx); err != nil {
			return kv.Diagnosis{}, err
		}
	}
	d, err := sendTo(ctx, c, &wire.GetDiagnosis, "", query, wire.None{})
	return d, sinceVersion(err, "0.4.0")
}
