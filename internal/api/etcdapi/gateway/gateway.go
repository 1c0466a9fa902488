// Package gateway serves the gRPC methods as JSON over HTTP and websockets, in the format of etcd's
// gateway. It calls them through an in-process gRPC connection, so that all checks and limits
// apply.
package gateway

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"math"
	"net"
	"net/http"
	"regexp"
	"strconv"
	"strings"
	"sync"

	"github.com/grpc-ecosystem/grpc-gateway/v2/runtime"
	"go.etcd.io/etcd/api/v3/etcdserverpb/gw"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/grpc/test/bufconn"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/concord-kv/concord/internal/api/etcdapi"
	"github.com/concord-kv/concord/internal/api/etcdapi/lockpb"
	"github.com/concord-kv/concord/internal/api/gate"
	"github.com/concord-kv/concord/internal/api/wire"
	"github.com/concord-kv/concord/internal/diagnosis"
	"github.com/concord-kv/concord/internal/diagnosis/kinds"
)

const (
	// pipeBytes is the buffer size of the in-process connection from the gateway to gRPC.
	pipeBytes = 256 << 10
	// jsonGrowth is the factor by which the size limit of a JSON request exceeds that of a protobuf
	// request. JSON is larger because base64 encodes 3 bytes as 4, and numbers grow even more.
	jsonGrowth = 2
	// jsonElementsPerOp is the number of objects and lists in an operation that is a transaction.
	jsonElementsPerOp = 5
)

// Prefix is the start of all paths of the gateway.
const Prefix = "/v3/"

// Limits limits the memory of requests and responses. Its methods are safe for concurrent use.
type Limits interface {
	// LimitBody replaces r.Body with a reader that enforces the server's limits. It is for a
	// request that contains a single message, which may have at most maxBytes bytes. The caller
	// must call release when the request has ended.
	LimitBody(w http.ResponseWriter, r *http.Request, maxBytes int64) (release func())
	// LimitStreamBody replaces r.Body like LimitBody, but for a request that contains many
	// messages. The caller must call the body's MessageComplete method after reading each message.
	// The callback abort must end the request.
	LimitStreamBody(r *http.Request, abort func()) (release func())
	// ResponseSentFunc returns a function that the gateway calls each time it has sent a response
	// of a stream on the given connection. The function releases the memory that was reserved for
	// the response.
	ResponseSentFunc(gate.ConnID) func()
	// MaxElements returns how many elements a message may have.
	MaxElements() int
	// ReserveElements waits until there is memory for n elements of the request with the context.
	ReserveElements(ctx context.Context, n int) (release func(), err error)
}

// Gateway is the [http.Handler] for the paths below [Prefix].
type Gateway struct {
	// Failed receives the errors of requests that have not reached a gRPC method. It may be
	// replaced until the first request.
	Failed func(*http.Request, error)

	// Set by New, then read only.
	gate     *gate.Gate
	pipe     *bufconn.Listener
	conn     *grpc.ClientConn
	mux      *runtime.ServeMux
	limit    int64 // bytes per request body, or per message of a stream
	elements int   // per message; see countElements
	limits   Limits
	log      *slog.Logger

	// These contexts shut down the websockets in two steps. When the first ends, they stop reading
	// requests. When the second ends, they close.
	stopping, killed  context.Context
	stopReading, kill context.CancelFunc

	// Safe for concurrent use.
	websockets sync.WaitGroup
	windows    sync.Map // from the gate.ConnID of a client to the *window of its stream
}

// New returns a gateway. The caller must run a gRPC server on [Gateway.Listener]. The numeric
// arguments are:
//   - limit: the maximum size of a protobuf request
//   - elements: the maximum number of comparisons and operations in a transaction, including nested
//     ones
func New(entrance *gate.Gate, limit int64, elements int, limits Limits, log *slog.Logger) (*Gateway, error) {
	g := &Gateway{
		gate: entrance, pipe: bufconn.Listen(pipeBytes), limit: limit * jsonGrowth, elements: elements * jsonElementsPerOp,
		limits: limits, log: log, Failed: func(*http.Request, error) {},
	}
	g.stopping, g.stopReading = context.WithCancel(context.Background())
	g.killed, g.kill = context.WithCancel(context.Background())
	var err error
	g.conn, err = grpc.NewClient("passthrough:///gateway",
		grpc.WithContextDialer(func(ctx context.Context, _ string) (net.Conn, error) { return g.pipe.DialContext(ctx) }),
		grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithStreamInterceptor(g.openStream),
		grpc.WithDefaultCallOptions(
			grpc.ForceCodecV2(newExactCodec()), grpc.MaxCallRecvMsgSize(math.MaxInt32), grpc.MaxCallSendMsgSize(math.MaxInt32)))
	if err != nil {
		return nil, err
	}
	marshaler, err := newJSONMarshaler()
	if err != nil {
		return nil, err
	}
	// As in etcd, a header Grpc-Metadata-NAME sets the metadata NAME, such as hasleader.
	g.mux = runtime.NewServeMux(runtime.WithMarshalerOption(runtime.MIMEWildcard, marshaler), runtime.WithMetadata(connMetadata),
		runtime.WithLegacyHeaderMatching(), runtime.WithErrorHandler(g.writeError))
	return g, errors.Join(g.register(), g.registerLockAndElection())
}

// Listener returns the in-process listener on which the gateway calls the gRPC methods.
func (g *Gateway) Listener() net.Listener { return g.pipe }

// connMetadata returns the gRPC metadata for the HTTP request r. It contains the ID of the client's
// connection, and the headers that say who makes the change ([kv.Author]).
func connMetadata(_ context.Context, r *http.Request) metadata.MD {
	md := metadata.New(wire.AuthorHeaders(new(wire.StatedAuthor(r.Header.Values))))
	md.Set(etcdapi.ConnHeader, strconv.FormatUint(uint64(gate.ConnOfRequest(r.Context())), 10))
	return md
}

func (g *Gateway) register() error {
	for _, register := range []func(context.Context, *runtime.ServeMux, *grpc.ClientConn) error{
		gw.RegisterKVHandler, gw.RegisterWatchHandler, gw.RegisterLeaseHandler,
		gw.RegisterClusterHandler, gw.RegisterMaintenanceHandler, gw.RegisterAuthHandler,
	} {
		if err := register(context.Background(), g.mux, g.conn); err != nil {
			return err
		}
	}
	return nil
}

func (g *Gateway) registerLockAndElection() error {
	schema := lockpb.New()
	for _, service := range []protoreflect.ServiceDescriptor{schema.Lock, schema.Election} {
		for i := range service.Methods().Len() {
			m := service.Methods().Get(i)
			serve := g.unary
			if m.IsStreamingServer() {
				serve = g.stream
			}
			err := g.mux.HandlePath(http.MethodPost, lockpb.Route(m), func(w http.ResponseWriter, r *http.Request, _ map[string]string) {
				g.serveDynamic(w, r, m, serve)
			})
			if err != nil {
				return err
			}
		}
	}
	return nil
}

type httpResponse struct {
	w   http.ResponseWriter
	r   *http.Request
	out runtime.Marshaler
}

type dynamicCall func(context.Context, protoreflect.MethodDescriptor, proto.Message, httpResponse) error

// serveDynamic handles an HTTP request for a gRPC method m that has no generated gateway code. It
// decodes the request and passes it to the callback.
func (g *Gateway) serveDynamic(w http.ResponseWriter, r *http.Request, m protoreflect.MethodDescriptor, serve dynamicCall) {
	in, out := runtime.MarshalerForRequest(g.mux, r)
	ctx, err := runtime.AnnotateContext(r.Context(), g.mux, r, lockpb.FullMethod(m), runtime.WithHTTPPathPattern(lockpb.Route(m)))
	if err == nil {
		request := lockpb.NewMessage(m.Input()).Interface()
		if err = in.NewDecoder(r.Body).Decode(request); err != nil && !errors.Is(err, io.EOF) {
			err = status.Error(codes.InvalidArgument, err.Error())
		} else {
			// A further message of a websocket would block the reader that notices a disconnect.
			_ = r.Body.Close()
			if err := serve(ctx, m, request, httpResponse{w, r, out}); err != nil {
				runtime.DefaultHTTPErrorHandler(ctx, g.mux, out, w, r, err) // the method has counted it
			}
			return
		}
	}
	runtime.HTTPError(ctx, g.mux, out, w, r, err)
}

func (g *Gateway) unary(ctx context.Context, m protoreflect.MethodDescriptor, request proto.Message, a httpResponse) error {
	var md runtime.ServerMetadata
	resp := lockpb.NewMessage(m.Output()).Interface()
	err := g.conn.Invoke(ctx, lockpb.FullMethod(m), request, resp, grpc.Header(&md.HeaderMD), grpc.Trailer(&md.TrailerMD))
	if err != nil {
		return err
	}
	runtime.ForwardResponseMessage(runtime.NewServerMetadataContext(ctx, md), g.mux, a.out, a.w, a.r, resp)
	return nil
}

func (g *Gateway) stream(ctx context.Context, m protoreflect.MethodDescriptor, request proto.Message, a httpResponse) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	stream, err := g.conn.NewStream(ctx, &grpc.StreamDesc{ServerStreams: true}, lockpb.FullMethod(m))
	if err != nil {
		return err
	}
	if err := errors.Join(stream.SendMsg(request), stream.CloseSend()); err != nil {
		return err
	}
	header, err := stream.Header()
	if err != nil {
		return err
	}
	ctx = runtime.NewServerMetadataContext(ctx, runtime.ServerMetadata{HeaderMD: header})
	runtime.ForwardResponseStream(ctx, g.mux, a.out, a.w, a.r, func() (proto.Message, error) {
		resp := lockpb.NewMessage(m.Output()).Interface()
		return resp, stream.RecvMsg(resp)
	})
	return nil
}

// IsStream reports whether r carries a stream of request messages instead of a single one. This
// applies to WebSockets and to bidirectional gRPC methods.
func IsStream(r *http.Request) bool { return bidirectional[r.URL.Path] || IsWebsocket(r) }

// ServeHTTP serves one HTTP request or websocket.
func (g *Gateway) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if IsWebsocket(r) {
		g.serveWebsocket(w, r)
		return
	}
	if bidirectional[r.URL.Path] || strings.HasSuffix(r.URL.Path, "/election/observe") {
		w.Header().Set("X-Accel-Buffering", "no") // nginx then forwards each event immediately
	}
	if bidirectional[r.URL.Path] {
		g.serveBidirectional(w, r)
		return
	}
	defer g.limits.LimitBody(w, r, g.limit)()
	if err := g.admit(r); err != nil {
		g.refuse(w, r, wire.ToStatus(err))
		return
	}
	g.serveMux(w, r, oneMessage)
}

// refuse responds with a gRPC status to a request whose body was not read to its end.
func (g *Gateway) refuse(w http.ResponseWriter, r *http.Request, err error) {
	w.Header().Set("Connection", "close")
	_, out := runtime.MarshalerForRequest(g.mux, r)
	runtime.HTTPError(r.Context(), g.mux, out, w, r, err)
}

var errMalformed = &diagnosis.Refusal{
	Reason: "MALFORMED", Cause: "the JSON gateway cannot decode their body", Kind: kinds.ClientErrors,
	Next: "correct the program: it must POST valid JSON within the size limit, with keys and values in base64",
}

// invalidField matches an error of protojson up to the value that it quotes.
var invalidField = regexp.MustCompile(`^proto:.(syntax error )?\(line \d+:\d+\)(: invalid value for \w+ field \w+)?`)

var errUnknownRoute = &diagnosis.Refusal{
	Reason: "UNKNOWN_ROUTE", Cause: "the JSON gateway does not serve their HTTP method or path", Kind: kinds.StrayRequests,
	Next: "if the program does not work, correct its URL, and let it use POST",
}

// writeError sends an error response. It counts the error unless a gRPC method has done so.
func (g *Gateway) writeError(
	ctx context.Context, mux *runtime.ServeMux, out runtime.Marshaler, w http.ResponseWriter, r *http.Request, err error,
) {
	// grpc-gateway reports each error of a decoder as an invalid argument.
	if refused, ok := errors.AsType[refusal](context.Cause(r.Context())); ok {
		err = refused.error
	}
	md, _ := runtime.ServerMetadataFromContext(ctx)
	reachedMethod := len(md.HeaderMD)+len(md.TrailerMD) > 0
	s := status.Convert(err)
	isOfGateway := wire.FromStatus(s) == nil
	hasNoRoute := s.Code() == codes.NotFound || s.Code() == codes.Unimplemented
	switch {
	case reachedMethod:
	case isOfGateway && hasNoRoute:
		g.Failed(r, errUnknownRoute)
	case isOfGateway && s.Code() == codes.InvalidArgument:
		malformed := *errMalformed
		malformed.Detail = invalidField.FindString(s.Message())
		if encoding := r.Header.Get("Content-Encoding"); encoding != "" && !strings.EqualFold(encoding, "identity") {
			malformed.Cause += ", which has a Content-Encoding"
			malformed.Next = "let the program send its requests without compression"
		}
		g.Failed(r, &malformed)
	default:
		g.Failed(r, err)
	}
	runtime.DefaultHTTPErrorHandler(ctx, mux, out, w, r, err)
}

// StopReading makes the websockets discard further requests.
func (g *Gateway) StopReading() { g.stopReading() }

// Close waits until all websockets have ended. If ctx ends first, it closes the remaining ones. The
// caller must call StopReading first.
func (g *Gateway) Close(ctx context.Context) {
	left := make(chan struct{})
	go func() {
		g.websockets.Wait()
		close(left)
	}()
	select {
	case <-left:
	case <-ctx.Done():
	}
	g.kill()
	<-left
	_ = g.conn.Close()
}
