package extension

// KVStream is the name of the gRPC service that api/kvstream.proto defines.
const KVStream = "concord.KVStream"

// KVStreamMethods maps methods of etcd's service KV to the methods of [KVStream] that have the same
// effect.
var KVStreamMethods = map[string]string{
	"/etcdserverpb.KV/Range":       "/" + KVStream + "/Range",
	"/etcdserverpb.KV/Put":         "/" + KVStream + "/Put",
	"/etcdserverpb.KV/DeleteRange": "/" + KVStream + "/DeleteRange",
	"/etcdserverpb.KV/Txn":         "/" + KVStream + "/Txn",
}
