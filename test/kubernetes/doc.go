// Package kubernetes tests the Helm chart and the manifests in the directory deploy. It is a separate
// module, so that Concord does not depend on Helm and Kubernetes.
//
//	go test              renders the chart and checks the objects
//	go generate          writes the manifests in deploy/kubernetes
//	go test -tags netns  also runs the objects in a simulation of Kubernetes; needs root and iproute2
//
// With -tags netns, the flag -long adds rounds of random failures, and caches DNS answers as long as CoreDNS does.
package kubernetes
