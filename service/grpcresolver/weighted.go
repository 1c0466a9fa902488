package grpcresolver

import (
	"math/rand/v2"
	"slices"

	"google.golang.org/grpc/balancer"
	"google.golang.org/grpc/balancer/base"
)

// weightedPolicy names Concord's own load balancing policy for instances with different weights.
// gRPC's weighted policies are not used, because they need xDS or load reports from the servers.
const weightedPolicy = "concord_weighted"

// UseWeights makes clients distribute their calls in proportion to the weights of the instances. It
// registers the load balancing policy "concord_weighted". As with [balancer.Register], call it
// before the program creates a gRPC client.
func UseWeights() {
	balancer.Register(base.NewBalancerBuilder(weightedPolicy, weightedBuilder{}, base.Config{HealthCheck: true}))
}

// weightKey is the key under which an address's weight is stored in its gRPC attributes.
type weightKey struct{}

type weightedBuilder struct{}

func (weightedBuilder) Build(info base.PickerBuildInfo) balancer.Picker {
	if len(info.ReadySCs) == 0 {
		return base.NewErrPicker(balancer.ErrNoSubConnAvailable)
	}
	p, sum := new(weightedPicker), 0
	for conn, ready := range info.ReadySCs { // the order has no effect
		weight, _ := ready.Address.Attributes.Value(weightKey{}).(int)
		sum += max(weight, 1)
		p.conns, p.sums = append(p.conns, conn), append(p.sums, sum)
	}
	return p
}

// weightedPicker selects a random connection, with a probability that is proportional to its
// weight.
type weightedPicker struct {
	conns []balancer.SubConn
	sums  []int // sums[i] is the total weight of conns[:i+1]
}

func (p *weightedPicker) Pick(balancer.PickInfo) (balancer.PickResult, error) {
	i, _ := slices.BinarySearch(p.sums, 1+rand.N(p.sums[len(p.sums)-1]))
	return balancer.PickResult{SubConn: p.conns[i]}, nil
}
