package main

import (
	"context"
	"crypto/tls"
	"fmt"
	"path/filepath"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/concord-kv/concord/internal/setup/certs"
)

// account is a user of a secure cluster. The zero value does not log in.
type account struct{ name, password string }

var (
	rootAccount = account{"root", "password of root"} // prepares and inspects the cluster
	loadAccount = account{"load", "password of load"} // makes the measured calls
)

// certificates contains the files of a secure cluster. All members use the same certificate.
type certificates struct {
	authority, cert, key string
	client               *tls.Config
}

func newCertificates(dir string) (*certificates, error) {
	authority, err := certs.NewAuthority(dir, "benchmark", certs.AuthorityLifetime)
	if err != nil {
		return nil, err
	}
	c := &certificates{
		authority: filepath.Join(dir, "ca.pem"),
		cert:      filepath.Join(dir, "member.pem"),
		key:       filepath.Join(dir, "member.key"),
	}
	member := certs.Certificate{Name: "member", Hosts: []string{"127.0.0.1"}, Server: true, Client: true}
	if err := authority.Issue(c.cert, c.key, member); err != nil {
		return nil, err
	}
	roots, err := certs.Authorities(c.authority)
	if err != nil {
		return nil, err
	}
	c.client = &tls.Config{RootCAs: roots}
	return c, nil
}

// memberFlags returns etcd's flags for TLS with clients, and for mutual TLS between the members.
func (c *certificates) memberFlags() []string {
	return []string{
		"--cert-file", c.cert, "--key-file", c.key,
		"--peer-cert-file", c.cert, "--peer-key-file", c.key, "--peer-trusted-ca-file", c.authority, "--peer-client-cert-auth",
	}
}

// clientFlags returns the flags with which etcd's tool "benchmark" logs in as loadAccount.
func (c *certificates) clientFlags() []string {
	return []string{"--cacert", c.authority, "--user", loadAccount.name + ":" + loadAccount.password}
}

// enableAuth creates both accounts, enables authentication, and reconnects as rootAccount.
func (c *servers) enableAuth(ctx context.Context) error {
	conn := c.conns[0]
	for _, a := range []account{rootAccount, loadAccount} {
		if err := addAccount(ctx, conn, a); err != nil {
			return fmt.Errorf("add user %s: %w", a.name, err)
		}
	}
	const allKeys = "\x00" // as the start and as the end of a range
	readWrite := clientv3.PermissionType(clientv3.PermReadWrite)
	if _, err := conn.RoleGrantPermission(ctx, loadAccount.name, allKeys, allKeys, readWrite); err != nil {
		return fmt.Errorf("grant the permission: %w", err)
	}
	if _, err := conn.AuthEnable(ctx); err != nil {
		return fmt.Errorf("enable authentication: %w", err)
	}
	c.disconnect()
	return c.connect(ctx, rootAccount)
}

// addAccount creates a user, and grants it a role with the same name.
func addAccount(ctx context.Context, conn *clientv3.Client, a account) error {
	if _, err := conn.UserAdd(ctx, a.name, a.password); err != nil {
		return err
	}
	if _, err := conn.RoleAdd(ctx, a.name); err != nil {
		return err
	}
	_, err := conn.UserGrantRole(ctx, a.name, a.name)
	return err
}
