apiVersion: v2
name: concord
description: A cluster of Concord, a strongly consistent key-value store with the API of etcd
type: application
version: 0.9.0
appVersion: 0.9.0
kubeVersion: ">=1.26.0-0"
home: https://github.com/concord-kv/concord
keywords: [etcd, key-value, raft]
