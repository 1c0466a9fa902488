// Command coredns is CoreDNS with only the plugins that the service test uses. It is a separate
// module, because CoreDNS requires another version of the etcd client.
package main

import (
	"github.com/coredns/coredns/coremain"
	_ "github.com/coredns/coredns/plugin/cache"
	_ "github.com/coredns/coredns/plugin/errors"
	_ "github.com/coredns/coredns/plugin/etcd"
	_ "github.com/coredns/coredns/plugin/forward"
	_ "github.com/coredns/coredns/plugin/rewrite"
)

func main() { coremain.Run() }
