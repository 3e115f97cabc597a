package homingtest

import (
	"os/exec"
	"syscall"
)

// dieWithParent ends the daemon even if the test binary times out, which skips all cleanups.
func dieWithParent(command *exec.Cmd) {
	command.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
}
