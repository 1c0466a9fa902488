package retry

import "errors"

// ErrOtherCluster matches client.ErrOtherCluster, for packages that must not depend on the client
// and gRPC.
var ErrOtherCluster = errors.New("a member of another cluster has responded")
