//go:build !linux

package homingtest

import "os/exec"

func dieWithParent(*exec.Cmd) {}
