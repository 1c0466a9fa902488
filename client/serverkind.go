package client

import (
	"context"
	"errors"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"

	"github.com/concord-kv/concord/internal/api/extension"
	"github.com/concord-kv/concord/kv"
)

// serverKind is the type of the server, which determines whether it supports Concord's extensions.
type serverKind int32

const (
	unknownServer serverKind = iota
	concordServer
	etcdServer
)

// fetchServerKind sends a status request. The header of the response shows whether the server is
// Concord or etcd.
func (c *Client) fetchServerKind(ctx context.Context, conn *connection, opts ...grpc.CallOption) (*pb.StatusResponse, error) {
	req := new(pb.StatusRequest)
	extension.Set(req, &extension.Request{Wanted: true})
	resp, err := pb.NewMaintenanceClient(conn).Status(ctx, req, opts...)
	if err == nil {
		c.header(resp.Header)
	}
	return resp, err
}

// isConcord reports whether the server is Concord. If this is not known yet, it sends a request.
func (c *Client) isConcord(ctx context.Context) bool {
	kind, _ := c.findServerKind(ctx)
	return kind == concordServer
}

// findServerKind finds out whether the server is Concord or etcd. It tries the endpoints in turn
// until one answers. err is the error of the last request.
func (c *Client) findServerKind(ctx context.Context) (_ serverKind, err error) {
	for e := range c.round(ctx) {
		if kind := serverKind(c.server.Load()); kind != unknownServer {
			return kind, nil
		}
		_, _, err = attempt(ctx, c, e, harmless, c.fetchServerKind)
		if err == nil {
			break
		}
	}
	return serverKind(c.server.Load()), err
}

// requireConcord returns an error unless the server is Concord. Call it before sending extension
// fields, which etcd would silently ignore. Pass a description of the request for the error
// message.
func (c *Client) requireConcord(ctx context.Context, what string) error {
	var err error
	kind := serverKind(c.server.Load())
	if kind == unknownServer {
		err = c.paced(ctx, func(ctx context.Context) (err error) {
			kind, err = c.findServerKind(ctx)
			return err
		})
	}
	switch {
	case kind == concordServer:
		return nil
	case kind == etcdServer:
		return kv.Errorf(kv.Unsupported, "%s requires a Concord server, but the server is etcd: %w", what, kv.ErrUnsupported)
	case c.ctx.Err() != nil:
		return errClientClosed
	case errors.Is(err, kv.ErrRateLimited), errors.Is(err, kv.ErrTokenSuspended):
		return err
	}
	return kv.Errorf(kv.Unavailable, "%s requires a Concord server, but no endpoint responds; nothing was done", what)
}
