package cluster

import (
	"context"
	"time"

	"github.com/concord-kv/concord/client"
	"github.com/concord-kv/concord/internal/cli/cmdutil"
	"github.com/concord-kv/concord/kv"
)

// statusClient requests the cluster status. It logs in only once.
type statusClient struct {
	client  *client.Client
	timeout time.Duration // per endpoint; 0 means no timeout
	callers bool          // request the callers instead of the status
}

func newStatusClient(env *cmdutil.Env, callers bool) (*statusClient, error) {
	c, err := env.Connect()
	return &statusClient{c, env.Timeout, callers}, err
}

func (c *statusClient) close() { _ = c.client.Close() }

// status returns the current cluster status from the first endpoint that responds.
func (c *statusClient) status(ctx context.Context) (s statusSample, err error) {
	for range c.client.Endpoints() {
		if err = c.request(ctx, &s); kv.CodeOf(err) != kv.Unavailable || ctx.Err() != nil {
			break
		}
	}
	s.at = time.Now()
	return s, err
}

func (c *statusClient) request(ctx context.Context, s *statusSample) (err error) {
	if c.timeout > 0 {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, c.timeout)
		defer cancel()
	}
	if c.callers {
		s.callers, err = c.client.Callers(ctx)
	} else {
		s.status, err = c.client.ClusterStatus(ctx)
	}
	return err
}
