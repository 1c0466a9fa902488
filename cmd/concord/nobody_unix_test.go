//go:build unix

package main

import "syscall"

// asNobody returns the attributes with which root starts a process as the user nobody.
func asNobody() *syscall.SysProcAttr {
	return &syscall.SysProcAttr{Credential: &syscall.Credential{Uid: nobody, Gid: nobody}}
}
