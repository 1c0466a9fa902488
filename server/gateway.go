package server

import (
	"bytes"
	"context"
	"errors"
	"io"
	"math"
	"net"
	"net/http"
	"sync"
	"time"

	"github.com/grpc-ecosystem/grpc-gateway/v2/runtime"
	"go.etcd.io/etcd/api/v3/etcdserverpb/gw"
	spb "google.golang.org/genproto/googleapis/rpc/status"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/status"
	"google.golang.org/grpc/test/bufconn"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/concord-kv/concord/internal/api/etcdapi/lockpb"
	"github.com/concord-kv/concord/internal/api/extension"
)

const (
	// pipeBytes is the buffer size of the in-process connection from the gateway to gRPC.
	pipeBytes = 256 << 10
	// jsonGrowth is the maximum size of a JSON request relative to its protobuf message. Base64
	// encodes 3 bytes as 4, and numbers grow more.
	jsonGrowth = 2
	// jsonElementsPerOp is the maximum number of opening braces and commas per operation
	// of a JSON transaction. A range request with all fields has 16.
	jsonElementsPerOp = 16
)

// gateway serves the gRPC methods as JSON over HTTP, in the format of etcd's gateway. It calls them
// through an in-process gRPC connection, so that all checks and limits apply.
type gateway struct {
	// Set by newGateway, then read only.
	pipe       *bufconn.Listener
	conn       *grpc.ClientConn
	mux        *runtime.ServeMux
	limit      int64 // bytes per request body, or per message of a stream
	incomplete *incompleteLimit

	// When the context stopping is canceled, websockets stop reading requests. When the context
	// killed is canceled, the websockets are closed.
	stopping, killed  context.Context
	stopReading, kill context.CancelFunc

	// open websocket connections
	websockets sync.WaitGroup
}

// newGateway returns a gateway. The caller must serve gRPC on the listener in its field pipe.
// limit is the maximum size of a protobuf request, and ops the maximum number of operations in one
// list of a transaction.
func newGateway(limit int64, ops int, incomplete *incompleteLimit) (*gateway, error) {
	g := &gateway{pipe: bufconn.Listen(pipeBytes), limit: limit * jsonGrowth, incomplete: incomplete}
	g.stopping, g.stopReading = context.WithCancel(context.Background())
	g.killed, g.kill = context.WithCancel(context.Background())
	var err error
	g.conn, err = grpc.NewClient("passthrough:///gateway",
		grpc.WithContextDialer(func(ctx context.Context, _ string) (net.Conn, error) { return g.pipe.DialContext(ctx) }),
		grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithStreamInterceptor(openGatewayStream),
		grpc.WithDefaultCallOptions(grpc.MaxCallRecvMsgSize(math.MaxInt32), grpc.MaxCallSendMsgSize(math.MaxInt32)))
	if err != nil {
		return nil, err
	}
	marshaler, err := newJSONMarshaler(g.limit, ops)
	if err != nil {
		return nil, err
	}
	g.mux = runtime.NewServeMux(runtime.WithMarshalerOption(runtime.MIMEWildcard, marshaler), runtime.WithMetadata(connMetadata))
	return g, errors.Join(g.register(), g.registerLockAndElection())
}

func (g *gateway) register() error {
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

type jsonMarshaler struct {
	*runtime.HTTPBodyMarshaler
	limit    int64 // bytes per message
	elements int   // per message; see boundedReader
	types    extension.JSONTypes
}

func newJSONMarshaler(limit int64, ops int) (jsonMarshaler, error) {
	types, err := extension.NewJSONTypes()
	return jsonMarshaler{&runtime.HTTPBodyMarshaler{Marshaler: &runtime.JSONPb{
		MarshalOptions:   protojson.MarshalOptions{UseProtoNames: true},
		UnmarshalOptions: protojson.UnmarshalOptions{DiscardUnknown: true},
	}}, limit, jsonElementsPerOp * maxElements(ops), types}, err
}

// NewDecoder returns a decoder that limits the size of each message. Streams and websockets have no
// other size limit.
func (s jsonMarshaler) NewDecoder(r io.Reader) runtime.Decoder {
	from := &boundedReader{reader: r}
	d := s.HTTPBodyMarshaler.NewDecoder(from)
	held, ok := r.(*countedBody)
	return runtime.DecoderFunc(func(v any) error {
		if ok {
			defer held.messageComplete()
		}
		from.left, from.elements = s.limit, s.elements
		m, ok := v.(proto.Message)
		if !ok {
			return d.Decode(v)
		}
		extended := s.types.New(m)
		if extended == nil {
			return d.Decode(v)
		}
		if err := d.Decode(extended); err != nil {
			return err
		}
		return extension.Convert(extended, m)
	})
}

// boundedReader limits a JSON text. The field left is the number of bytes that may still be read.
// The field elements is the number of opening braces and commas that may still be read. The second
// limit is necessary because a small JSON value uses far more memory than its text.
type boundedReader struct {
	reader   io.Reader
	left     int64
	elements int
}

var errTooManyElements = errors.New("the JSON request contains too many elements; split it into several requests")

func (r *boundedReader) Read(p []byte) (int, error) {
	if r.left <= 0 {
		return 0, &http.MaxBytesError{}
	}
	n, err := r.reader.Read(p[:min(int64(len(p)), r.left)])
	r.left -= int64(n)
	r.elements -= bytes.Count(p[:n], []byte{'{'}) + bytes.Count(p[:n], []byte{','})
	if r.elements < 0 {
		return 0, errTooManyElements
	}
	return n, err
}

// Marshal encodes a response or an error as JSON. Like etcd's gateway, it omits error details. It
// includes Concord's extension fields, which are set only if the client requested them.
func (s jsonMarshaler) Marshal(v any) ([]byte, error) {
	switch v := v.(type) {
	case *spb.Status:
		v.Details = nil
	case map[string]proto.Message:
		if st, ok := v["error"].(*spb.Status); ok {
			st.Details = nil
		}
	case map[string]any: // a message of a stream
		if m, ok := v["result"].(proto.Message); ok {
			return s.HTTPBodyMarshaler.Marshal(map[string]any{"result": s.withExtensions(m)})
		}
	case proto.Message:
		return s.HTTPBodyMarshaler.Marshal(s.withExtensions(v))
	}
	return s.HTTPBodyMarshaler.Marshal(v)
}

// withExtensions returns m in a form whose JSON includes the fields that etcd does not have.
func (s jsonMarshaler) withExtensions(m proto.Message) proto.Message {
	extended := s.types.New(m)
	if extended == nil || extension.Convert(m, extended) != nil {
		return m
	}
	return extended
}

func (g *gateway) registerLockAndElection() error {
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

// serveDynamic decodes a request for the gRPC method m and calls serve, as the
// generated code does for the other services.
func (g *gateway) serveDynamic(w http.ResponseWriter, r *http.Request, m protoreflect.MethodDescriptor, serve func(context.Context, protoreflect.MethodDescriptor, proto.Message, httpResponse) error) {
	in, out := runtime.MarshalerForRequest(g.mux, r)
	ctx, err := runtime.AnnotateContext(r.Context(), g.mux, r, lockpb.FullMethod(m), runtime.WithHTTPPathPattern(lockpb.Route(m)))
	if err == nil {
		request := lockpb.NewMessage(m.Input()).Interface()
		if err = in.NewDecoder(r.Body).Decode(request); err != nil && !errors.Is(err, io.EOF) {
			err = status.Error(codes.InvalidArgument, err.Error())
		} else {
			err = serve(ctx, m, request, httpResponse{w, r, out})
		}
	}
	if err != nil {
		runtime.HTTPError(ctx, g.mux, out, w, r, err)
	}
}

func (g *gateway) unary(ctx context.Context, m protoreflect.MethodDescriptor, request proto.Message, a httpResponse) error {
	var md runtime.ServerMetadata
	resp := lockpb.NewMessage(m.Output()).Interface()
	err := g.conn.Invoke(ctx, lockpb.FullMethod(m), request, resp, grpc.Header(&md.HeaderMD), grpc.Trailer(&md.TrailerMD))
	if err != nil {
		return err
	}
	runtime.ForwardResponseMessage(runtime.NewServerMetadataContext(ctx, md), g.mux, a.out, a.w, a.r, resp)
	return nil
}

func (g *gateway) stream(ctx context.Context, m protoreflect.MethodDescriptor, request proto.Message, a httpResponse) error {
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

// bidirectional contains the paths of the streams on which a client may send any number of
// requests. The body of such a stream has no size limit, but each message in it has one.
var bidirectional = map[string]bool{"/v3/watch": true, "/v3/lease/keepalive": true}

// ServeHTTP serves one HTTP request or websocket.
func (g *gateway) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if isWebsocket(r) {
		g.serveWebsocket(w, r)
		return
	}
	// A bidirectional stream may stay open, so it has no read deadline. SetReadDeadline fails only if
	// the connection does not support deadlines, which is harmless.
	c := http.NewResponseController(w)
	large, _ := r.Body.(*largeBody)
	if bidirectional[r.URL.Path] {
		_ = c.SetReadDeadline(time.Time{})
		_ = c.EnableFullDuplex()
	} else {
		r.Body = http.MaxBytesReader(w, newMinRateBody(r, c), g.limit)
	}
	held := g.incomplete.newBody(r.Body, func() { _ = c.SetReadDeadline(time.Unix(1, 0)) })
	defer held.source.release()
	held.large = large
	r.Body = held
	g.mux.ServeHTTP(w, r)
}

// close waits until all websockets have ended. If ctx ends first, close closes
// the remaining websockets. The caller must call stopReading first.
func (g *gateway) close(ctx context.Context) {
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
