package httpapi

import (
	"context"
	"errors"
	"net/http"
	"reflect"

	"github.com/concord-kv/concord/internal/api/wire"
	"github.com/concord-kv/concord/kv"
)

// Declaration is the [wire.Endpoint] of a route.
type Declaration struct {
	wire.Spec
	Request, Response reflect.Type
}

// Bind returns the route that decodes a request for e, calls handle, and sends its result as JSON.
func Bind[Q, A any](e *wire.Endpoint[Q, A], handle func(context.Context, *Q) (A, error)) Route {
	return BindRequest(e, func(r *Request, body *Q) (A, error) { return handle(r.Context(), body) })
}

// BindRequest is like [Bind], but also passes the [Request] to handle. Use it if handle needs the
// value of the path's wildcard, the query parameters or Request.Store.
func BindRequest[Q, A any](e *wire.Endpoint[Q, A], handle func(*Request, *Q) (A, error)) Route {
	return BindWriter(e, func(w http.ResponseWriter, r *Request, body *Q) error {
		result, err := handle(r, body)
		if err == nil {
			WriteJSON(w, http.StatusOK, result)
		}
		return err
	})
}

// BindWriter is like [Bind], for a handler that writes the response itself: in parts, or in several
// formats.
func BindWriter[Q, A any](e *wire.Endpoint[Q, A], handle func(http.ResponseWriter, *Request, *Q) error) Route {
	route := Route{
		Method: e.Method, Path: e.Path, Right: e.Right, Public: e.Public, Lenient: e.Lenient, Body: e.MaxBody, Events: e.Events,
		RequestID: e.RequestID, Fence: e.Fence,
		Declaration: &Declaration{Spec: wire.Spec(*e), Request: reflect.TypeFor[Q](), Response: reflect.TypeFor[A]()},
	}
	for _, p := range e.Params {
		route.Params = append(route.Params, p.Name)
	}
	if e.RequestID {
		route.Params = append(route.Params, wire.RequestIDParam)
	}
	hasBody := route.Declaration.HasBody()
	route.Serve = func(w http.ResponseWriter, r *Request) error {
		body := new(Q)
		if !hasBody {
			return handle(w, r, body)
		}
		err := r.ReadJSON(body)
		switch {
		case err == nil:
			return handle(w, r, body)
		case e.Example != "" && !errors.Is(err, kv.ErrRequestTooLarge) && !errors.Is(err, kv.ErrNoMemory):
			return kv.WithNextStep(err, "write the request as in "+e.Example)
		}
		return err
	}
	return route
}

// HasBody reports whether requests have a JSON body.
func (d *Declaration) HasBody() bool { return d.Request != reflect.TypeFor[wire.None]() }
