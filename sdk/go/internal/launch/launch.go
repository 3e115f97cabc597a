// Package launch says how the homing program is run.
package launch

import (
	"cmp"
	"os"
)

// TestVariables are given to every daemon and command in a test.
var TestVariables = []string{"NO_PROXY=127.0.0.1", "no_proxy=127.0.0.1", "HOMING_MULTICAST_DNS=false"}

// Binary returns $HOMING_BIN, or else the name to look up in PATH.
func Binary() string { return cmp.Or(os.Getenv("HOMING_BIN"), "homing") }
