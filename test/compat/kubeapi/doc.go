// Package kubeapi runs kube-apiserver on the servers of ENDPOINTS. Three processes use
// one store; one process uses no RangeStream, and one has no watch cache. The tests
// check over HTTPS what Kubernetes guarantees for objects, lists, watches, events and
// custom resources, also while members of the store are killed and restarted. They also
// check that the logs and metrics of the processes contain no errors of the store.
//
// The package is a separate module with the dependencies of Kubernetes 1.37.3. The
// tests import only the standard library. make compat SUITE=kube-apiserver sets the
// environment variables: KUBE_APISERVER is the program, ADDRESSES contains three free
// addresses, and CA, CERT and KEY are the TLS files.
package kubeapi
