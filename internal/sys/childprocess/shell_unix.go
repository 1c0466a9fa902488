//go:build unix

package childprocess

// Shell returns the program and the arguments with which [Run] runs command in the shell of the
// system.
func Shell(command string) (name string, args []string) { return "sh", []string{"-c", command} }
