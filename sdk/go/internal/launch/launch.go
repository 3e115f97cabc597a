// Package launch locates the homing program.
package launch

import (
	"cmp"
	"os"
)

// Binary returns $HOMING_BIN, or else the name to look up in PATH.
func Binary() string { return cmp.Or(os.Getenv("HOMING_BIN"), "homing") }
