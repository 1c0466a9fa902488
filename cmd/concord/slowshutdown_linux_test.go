package main

import "syscall"

// testSlowShutdown checks that the command waits for a process that is still shutting down after
// the end of its script.
func testSlowShutdown(c *invocation, p programCommand) {
	c.cmd.Env = append(c.cmd.Env, "SLOW=trap '' TERM;")
	c.startJob()
	c.signal(syscall.SIGTERM)
	c.awaitOutput("processes that it started are still running")
	c.wantEnded(false, c.workers...)
	for _, pid := range c.workers {
		c.check(syscall.Kill(pid, syscall.SIGKILL))
	}
	c.wantEnd(p.codeAfter(syscall.SIGTERM))
}
