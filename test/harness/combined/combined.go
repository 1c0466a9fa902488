// Package combined lets tests use the gRPC method KVStream.Combined without Concord's client.
package combined

import (
	"cmp"

	spb "google.golang.org/genproto/googleapis/rpc/status"
	"google.golang.org/grpc"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/emptypb"

	"github.com/concord-kv/concord/internal/api/extension"
)

// Call sends one request for a method of etcd's service KV on the stream, and returns the error of
// that request.
func Call(stream grpc.ClientStream, method string, request proto.Message) error {
	data, err := proto.Marshal(request)
	if err != nil {
		return err
	}
	_ = stream.SendMsg(extension.Batch(nil).Append(extension.Item{Kind: extension.CombinedKinds[method], Data: data}).Message())
	message := new(emptypb.Empty)
	err = stream.RecvMsg(message) // also returns the error of SendMsg
	batch := extension.Batch(message.ProtoReflect().GetUnknown())
	for result := range batch.Items() {
		if result.Kind == extension.KindStatus {
			var failure spb.Status
			err = proto.Unmarshal(result.Data, &failure)
			return cmp.Or(err, status.ErrorProto(&failure))
		}
	}
	return err
}
