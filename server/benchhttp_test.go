package server_test

import (
	"bufio"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"context"
)

// BenchmarkHTTPCPU compares the CPU time of a server for the same operation over HTTP and over
// gRPC, with an instantStore. It reports the ratio of HTTP to gRPC as http/grpc.
func BenchmarkHTTPCPU(b *testing.B) {
	value := make([]byte, 256)
	for _, clients := range []int{1, 100} {
		for _, op := range []struct {
			name, request string
			grpc          func(context.Context, pb.KVClient) error
		}{
			{"put", fmt.Sprintf("PUT /v1/keys/key00001 HTTP/1.1\r\nHost: localhost\r\nContent-Length: %d\r\n\r\n%s", len(value), value), func(ctx context.Context, c pb.KVClient) error {
				_, err := c.Put(ctx, &pb.PutRequest{Key: []byte("key00001"), Value: value})
				return err
			}},
			{"get", "GET /v1/keys/key00001 HTTP/1.1\r\nHost: localhost\r\n\r\n", func(ctx context.Context, c pb.KVClient) error {
				_, err := c.Range(ctx, &pb.RangeRequest{Key: []byte("key00001")})
				return err
			}},
		} {
			b.Run(fmt.Sprintf("%s/clients=%d", op.name, clients), func(b *testing.B) {
				addr, stop := startBenchServer(b, "concord")
				runLoad(b, addr, benchClients{clients, clients}, op.grpc)
				grpc := stop()
				addr, stop = startBenchServer(b, "concord")
				runHTTPLoad(b, addr, clients, op.request)
				http := stop()
				b.ReportMetric(http/float64(b.N)*1e6, "http-cpu-µs/op")
				b.ReportMetric(grpc/float64(b.N)*1e6, "grpc-cpu-µs/op")
				b.ReportMetric(http/grpc, "http/grpc")
			})
		}
	}
}

// runHTTPLoad sends b.N equal requests on several connections.
func runHTTPLoad(b *testing.B, addr string, clients int, request string) {
	b.Helper()
	var group sync.WaitGroup
	var left atomic.Int64
	left.Store(int64(b.N))
	for range clients {
		conn, err := net.Dial("tcp", addr)
		if err != nil {
			b.Fatal(err)
		}
		group.Go(func() {
			defer conn.Close()
			responses := bufio.NewReader(conn)
			for left.Add(-1) >= 0 {
				if _, err := io.WriteString(conn, request); err != nil {
					b.Error(err)
					return
				}
				resp, err := http.ReadResponse(responses, nil)
				if err != nil {
					b.Error(err)
					return
				}
				text, _ := io.ReadAll(resp.Body)
				_ = resp.Body.Close()
				if resp.StatusCode != http.StatusOK && resp.StatusCode != http.StatusCreated || strings.Contains(string(text), "error") {
					b.Errorf("%s: %s", resp.Status, text)
					return
				}
			}
		})
	}
	group.Wait()
}
