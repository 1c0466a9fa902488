package main

import "syscall"

// asNobody returns no attributes, because Windows has no user IDs.
func asNobody() *syscall.SysProcAttr { return nil }
