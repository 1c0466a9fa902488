// Package proxies tests the configurations in deploy that put HAProxy or nginx before the members.
// It unpacks Debian's packages of both, and of etcdctl.
package proxies
