package pages

import (
	"context"
	"time"

	"golang.org/x/sync/singleflight"
	"google.golang.org/grpc"
	"google.golang.org/grpc/health"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"

	"github.com/concord-kv/concord/internal/sys/wakeup"
)

// healthInterval is the time between two health checks for clients that watch
// the health status. A change of the leader also starts a check.
const healthInterval = time.Second

// HealthService implements gRPC's health checking protocol. It reports the same status as /readyz.
//
// To check only that the process runs, ask for the service grpc.health.v1.Health, which is always
// SERVING.
type HealthService struct {
	*health.Server
	ready *Readiness

	// services lists the gRPC services that have the same status as /readyz. The map does not
	// change after Run has started.
	services map[string]bool
	// ended is canceled when the health service stops. This cancels the running checks.
	ended context.Context
	end   context.CancelFunc

	// refreshing combines concurrent runs of the health checks into one run.
	refreshing singleflight.Group
}

// NewHealthService returns a service that reports "not serving" until Run is called.
func NewHealthService(ready *Readiness) *HealthService {
	h := &HealthService{Server: health.NewServer(), ready: ready, services: map[string]bool{"": true}}
	h.ended, h.end = context.WithCancel(context.Background())
	h.setReady(false)
	return h
}

// AddServices adds the gRPC services of the server. Call it before Run.
func (h *HealthService) AddServices(services map[string]grpc.ServiceInfo) {
	for name := range services {
		h.services[name] = true
	}
	own := healthpb.Health_ServiceDesc.ServiceName
	delete(h.services, own)
	h.SetServingStatus(own, healthpb.HealthCheckResponse_SERVING)
	h.setReady(false)
}

func (h *HealthService) setReady(ready bool) {
	state := healthpb.HealthCheckResponse_NOT_SERVING
	if ready {
		state = healthpb.HealthCheckResponse_SERVING
	}
	for name := range h.services {
		h.SetServingStatus(name, state)
	}
}

// refresh runs the health checks and updates the status of all services.
// Simultaneous calls share one run.
func (h *HealthService) refresh(ctx context.Context) error {
	answer := h.refreshing.DoChan("", func() (any, error) {
		ctx, cancel := context.WithTimeout(h.ended, checkTimeout)
		defer cancel()
		_, ready := runChecks(ctx, h.ready.ready)
		h.setReady(ready)
		return nil, nil
	})
	select {
	case <-answer:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// Check runs the health checks before it returns the status of a service.
func (h *HealthService) Check(ctx context.Context, in *healthpb.HealthCheckRequest) (*healthpb.HealthCheckResponse, error) {
	if h.services[in.Service] {
		if err := h.refresh(ctx); err != nil {
			return nil, err
		}
	}
	return h.Server.Check(ctx, in)
}

// List runs the health checks before it returns the status of all services.
func (h *HealthService) List(ctx context.Context, in *healthpb.HealthListRequest) (*healthpb.HealthListResponse, error) {
	if err := h.refresh(ctx); err != nil {
		return nil, err
	}
	return h.Server.List(ctx, in)
}

// Run keeps the status of the gRPC health service up to date. When ctx ends, it reports all gRPC
// services as not serving.
func (h *HealthService) Run(ctx context.Context) {
	m := h.ready.member
	changes := make(chan struct{}, 1)
	followed := make(chan struct{})
	go func() {
		defer close(followed)
		if m.Caps.ClusterAdmin != nil {
			for range m.Caps.ClusterAdmin.Follow(ctx) {
				select {
				case changes <- struct{}{}:
				default:
				}
			}
		}
	}()
	for ctx.Err() == nil {
		_ = h.refresh(ctx) // only fails when ctx ends
		select {
		case <-wakeup.After(healthInterval):
		case <-changes:
		case <-ctx.Done():
		}
	}
	h.ready.stopping.Store(true)
	h.Shutdown()
	h.end()
	<-followed
}
