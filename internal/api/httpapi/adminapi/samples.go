package adminapi

import (
	"context"

	"github.com/concord-kv/concord/internal/api/httpapi"
	"github.com/concord-kv/concord/internal/api/wire"
)

// SamplesRoute returns the route for the samples that the function recent returns.
func SamplesRoute(recent func() wire.Samples) httpapi.Route {
	return httpapi.Bind(&wire.GetSamples, func(context.Context, *wire.None) (wire.Samples, error) { return recent(), nil })
}
