package grpcresolver

import (
	"encoding/json"
	"reflect"
	"strings"

	"google.golang.org/grpc/resolver"
)

// serviceConfig returns a copy of the client's default gRPC service config. If that config has no
// load balancing policy, the given policy is added. Without a policy, gRPC would send all calls to
// one service instance.
func serviceConfig(cc resolver.ClientConn, policy string) string {
	var config map[string]json.RawMessage
	if json.Unmarshal([]byte(defaultServiceConfig(cc)), &config) != nil || config == nil {
		config = map[string]json.RawMessage{}
	}
	hasPolicy := false
	for name := range config { // the order has no effect
		hasPolicy = hasPolicy || strings.EqualFold(name, "loadBalancingConfig") || strings.EqualFold(name, "loadBalancingPolicy")
	}
	if !hasPolicy {
		config["loadBalancingConfig"] = json.RawMessage(`[{"` + policy + `":{}}]`)
	}
	text, _ := json.Marshal(config) // never fails for valid JSON
	return string(text)
}

// defaultServiceConfig returns the JSON that the application has passed to
// grpc.WithDefaultServiceConfig, or "" if it finds none.
func defaultServiceConfig(cc resolver.ClientConn) string {
	// gRPC has no API for reading the default service config, so read its unexported fields. Other
	// gRPC versions may lack them.
	v := reflect.ValueOf(cc)
	for _, field := range []string{"cc", "dopts", "defaultServiceConfigRawJSON"} {
		v = reflect.Indirect(v)
		if v.Kind() != reflect.Struct {
			return ""
		}
		v = v.FieldByName(field)
	}
	v = reflect.Indirect(v)
	if v.Kind() != reflect.String {
		return ""
	}
	return v.String()
}
