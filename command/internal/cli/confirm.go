package cli

import (
	"bufio"
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"github.com/berthd/berth/problem"
)

// WithYes adds -yes to cmd, and returns cmd.
func (a *App) WithYes(cmd *cobra.Command) *cobra.Command {
	cmd.Flags().BoolVar(&a.Yes, "yes", false, "do not ask for confirmation")
	return cmd
}

// Confirm asks before a destructive action, unless -yes is set. Without a terminal, it fails.
func (a *App) Confirm(format string, args ...any) error { return a.ConfirmIf(true, format, args...) }

// ConfirmIf is like Confirm for an action that is destructive only if needed is set.
func (a *App) ConfirmIf(needed bool, format string, args ...any) error {
	if a.Yes || !needed {
		return nil
	}
	question := fmt.Sprintf(format, args...)
	if !a.Term.In || !a.Term.Err {
		return problem.New(problem.Invalid, "", "confirmation is required, but there is no terminal: %s", question).
			WithRemedy("add -yes to confirm")
	}
	fmt.Fprintf(a.Err, "%s [y/N] ", question)
	answer, _ := bufio.NewReader(a.In).ReadString('\n')
	switch strings.ToLower(strings.TrimSpace(answer)) {
	case "y", "yes":
		return nil
	}
	return problem.New(problem.Canceled, "", "cancelled")
}
