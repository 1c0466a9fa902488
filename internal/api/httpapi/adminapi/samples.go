package adminapi

import (
	"context"

	"github.com/concord-kv/concord/internal/api/httpapi"
	"github.com/concord-kv/concord/internal/api/wire"
)

// SamplesRoute returns the route that serves the recent load measurements of this member. The
// function recent provides them.
func SamplesRoute(recent func() wire.Samples) httpapi.Route {
	return httpapi.Bind(&wire.GetSamples, func(context.Context, *wire.None) (wire.Samples, error) { return recent(), nil })
}
