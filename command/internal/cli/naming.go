package cli

import (
	"time"

	"github.com/spf13/cobra"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/berthd/berth/command/internal/ui"
)

// RegisterTask adds the flag -task to a command.
func RegisterTask(cmd *cobra.Command, task *string, defaultText string) {
	cmd.Flags().StringVar(task, "task", "", "`task` of the allocation (default: "+defaultText+")")
}

// LocalTime formats t in the local time zone.
func LocalTime(t *timestamppb.Timestamp) string {
	if t == nil {
		return "never"
	}
	return t.AsTime().Local().Format("2006-01-02 15:04:05 MST")
}

// FormatUntil formats the time remaining until t.
func FormatUntil(t *timestamppb.Timestamp) string {
	if t == nil {
		return "-"
	}
	return ui.Age(max(0, time.Until(t.AsTime())))
}

// MinIDPrefix is the length of the shortest ID prefix that servers resolve.
const MinIDPrefix = 4

// Named returns the name that the user knows an allocation by: that of the command's VM, or else text.
func Named(a *App, text string) string {
	if a.VM != nil {
		return a.VM.GetName()
	}
	return text
}
