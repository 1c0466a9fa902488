package process

import (
	"cmp"
	"time"
)

// EtcdRequestTimeout returns how long a call waits for the cluster in an etcd with this election
// timeout; 0 means 1 s. Source: ReqTimeout in etcd's server/config.
func EtcdRequestTimeout(electionTimeout time.Duration) time.Duration {
	return 5*time.Second + 2*cmp.Or(electionTimeout, time.Second)
}
