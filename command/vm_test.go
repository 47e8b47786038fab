package command

import (
	"regexp"
	"testing"

	"github.com/spf13/cobra"

	"github.com/berthd/berth/command/internal/cli"
	"github.com/berthd/berth/command/vm"
)

// The help of the commands that berth vm shares with berth alloc must suit a user who only runs VMs.
func TestVMHelpAvoidsJobTerms(t *testing.T) {
	a, _, _ := testApp()
	terms, allowed := regexp.MustCompile(`(?i)\b(alloc|task|group)`), regexp.MustCompile(`security[ -]group`)
	walk(vm.Commands(a), func(cmd *cobra.Command) {
		texts := []string{cmd.Use, cmd.Short, cmd.Long, cmd.Example}
		for _, f := range cli.FlagPairs(cmd.Flags()) {
			texts = append(texts, f.Name, f.Text)
		}
		for _, text := range texts {
			if terms.MatchString(allowed.ReplaceAllString(text, "")) {
				t.Errorf("%s: %q", cmd.CommandPath(), text)
			}
		}
	})
}
