// Package tools holds the commands of berth-tools, which need large libraries and run rarely.
package tools

import "github.com/berthd/berth/command/internal/cli"

// Commands are the commands that berth-tools links. The cli.App.Delegate call with the same path has a command's summary.
var Commands = cli.Linked{
	"job convert": jobConvert,
	"sim":         simCommands,
	"bench":       benchCommands,
}
