// Package kubernetes tests the Helm chart and the manifests in the directory deploy. It is a
// separate module, so that Concord does not depend on Helm and Kubernetes.
//
//	go test      renders the chart and checks the objects
//	go generate  writes the manifests in deploy/kubernetes
//	./placement  drains simulated nodes under the real scheduler; needs root
//	./run        runs the manual on a real Kubernetes; needs root
package kubernetes
