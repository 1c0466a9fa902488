package registry

import (
	"bytes"
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strconv"
	"strings"
)

// This file implements the gRPC call grpc.health.v1.Health/Check without the gRPC library, because
// programs that embed Concord must not depend on that library. The request has a string in field 1,
// and the response has an enum in field 1.
const (
	checkPath              = "/grpc.health.v1.Health/Check"
	serviceTag, statusTag  = 1<<3 | 2, 1 << 3
	frameHeader            = 5 // a compression flag, and the length of the message
	serving, maxGRPCAnswer = 1, 1 << 10
)

var statusNames = map[uint64]string{0: "UNKNOWN", 2: "NOT_SERVING", 3: "SERVICE_UNKNOWN"}

// grpcErrors maps the common status codes of a failed gRPC health check to explanations.
var grpcErrors = map[string]string{
	"5":  "the gRPC health service does not know the name of the service",
	"12": "the target has no gRPC health service",
}

func testGRPC(ctx context.Context, client *http.Client, u *url.URL) error {
	name := strings.TrimPrefix(u.Path, "/")
	message := append(binary.AppendUvarint([]byte{serviceTag}, uint64(len(name))), name...)
	frame := append(binary.BigEndian.AppendUint32([]byte{0}, uint32(len(message))), message...)
	call := url.URL{Scheme: strings.Replace(u.Scheme, "grpc", "http", 1), Host: u.Host, Path: checkPath}
	request, err := http.NewRequestWithContext(ctx, http.MethodPost, call.String(), bytes.NewReader(frame))
	if err != nil {
		return err
	}
	request.Header = http.Header{"Content-Type": {"application/grpc"}, "Te": {"trailers"}, "User-Agent": {userAgent}}
	response, err := send(client, request)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	body, err := io.ReadAll(io.LimitReader(response.Body, maxGRPCAnswer))
	if err != nil {
		return err
	}
	// A gRPC response without a body has its status in the HTTP header instead of the trailer.
	switch code := cmp.Or(response.Trailer.Get("Grpc-Status"), response.Header.Get("Grpc-Status")); code {
	case "0":
		return checkStatus(body)
	case "":
		return fmt.Errorf("the response has HTTP status %d and no gRPC status", response.StatusCode)
	default:
		return errors.New(cmp.Or(grpcErrors[code], describeStatus(code, response)))
	}
}

var codeNames = strings.Fields(`OK CANCELLED UNKNOWN INVALID_ARGUMENT DEADLINE_EXCEEDED NOT_FOUND ALREADY_EXISTS PERMISSION_DENIED
	RESOURCE_EXHAUSTED FAILED_PRECONDITION ABORTED OUT_OF_RANGE UNIMPLEMENTED INTERNAL UNAVAILABLE DATA_LOSS UNAUTHENTICATED`)

// describeStatus can quote the target, because a gRPC check sends no credentials.
func describeStatus(code string, response *http.Response) string {
	name := fmt.Sprintf("%.8q", code)
	if n, _ := strconv.Atoi(code); n > 0 && n < len(codeNames) {
		name = codeNames[n]
	}
	message := cmp.Or(response.Trailer.Get("Grpc-Message"), response.Header.Get("Grpc-Message"))
	decoded, _ := url.PathUnescape(message) // empty after an error
	return strings.TrimSuffix("gRPC status "+name+": "+oneLine([]byte(cmp.Or(decoded, message))), ": ")
}

func checkStatus(frame []byte) error {
	if len(frame) < frameHeader || frame[0] != 0 || int64(binary.BigEndian.Uint32(frame[1:])) != int64(len(frame)-frameHeader) {
		return errors.New("the gRPC response is invalid")
	}
	var status uint64 // a message omits a field with the value 0
	if message := frame[frameHeader:]; len(message) > 0 && message[0] == statusTag {
		status, _ = binary.Uvarint(message[1:]) // 0 for an invalid number
	}
	if status == serving {
		return nil
	}
	return errors.New("gRPC health status " + cmp.Or(statusNames[status], fmt.Sprint(status)))
}
