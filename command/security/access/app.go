// Package access implements the commands for logins, users, tokens and policies.
package access

import (
	"bufio"

	"github.com/berthd/berth/command/internal/cli"
)

const timeFormat = "2006-01-02 15:04 MST"

// app adds this package's commands to the state of an invocation.
type app struct {
	*cli.App
	answers   *bufio.Scanner // reads standard input for prompts
	deviceKey string         // from a login with a password
}
