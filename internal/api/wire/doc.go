// Package wire defines what a server and its clients send to each other: the errors of gRPC and
// HTTP, and the endpoints of Concord's HTTP API with their JSON types. The server, the Go client,
// the command line and the generator of api/openapi.yaml all use these definitions.
package wire
