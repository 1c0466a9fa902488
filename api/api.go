// Package api contains the description of Concord's HTTP API. The directory also contains
// the descriptions of its extensions to etcd's gRPC API.
package api

import _ "embed" // for OpenAPI

//go:generate go run ./internal/generate openapi.yaml

// OpenAPI is the description of the HTTP API in the format of OpenAPI 3.1. Every member
// serves it at /v1/openapi.yaml.
//
//go:embed openapi.yaml
var OpenAPI []byte
