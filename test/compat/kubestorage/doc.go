// Package kubestorage runs the storage tests of k8s.io/apiserver, which are the
// functions of its package storage/testing. They test the store of kube-apiserver. They
// first run with etcd's embedded server, to show that they are called correctly, and
// then with Concord's etcd command line, with one and three members.
//
// The package is a separate module, because otherwise the requirements of Kubernetes
// would determine the dependencies of the other test programs.
package kubestorage
