package command

import (
	"regexp"
	"testing"

	"github.com/spf13/cobra"

	"github.com/berthd/berth/command/internal/cli"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// The help of the commands that berth vm shares with berth alloc must suit a user who only runs VMs.
func TestVMHelpAvoidsJobTerms(t *testing.T) {
	a, _, _ := testApp()
	terms, allowed := regexp.MustCompile(`(?i)\b(alloc|task|group)`), regexp.MustCompile(`security[ -]group`)
	walk(a.vmCommands(), func(cmd *cobra.Command) {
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

func TestErrorsInVMTerms(t *testing.T) {
	vm := &berthv1.VMInfo{Name: "db", Job: "db", Group: "vm", Task: "vm-1234abcd", AllocId: "a0000000-aaaa-4000-8000-000000000000"}
	err := problem.New(problem.Conflict, "vm-1234abcd", "db.vm[0] has a GPU").WithRemedy("restart it on another node: berth alloc stop -reschedule")
	if got, want := inVMTerms(vm, err).Error(), "db: db has a GPU (restart it on another node: berth vm stop, migrate and start)"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}
