package command

import (
	"regexp"
	"strings"
	"testing"

	"github.com/spf13/cobra"

	"github.com/berthd/berth/command/internal/cli"
	"github.com/berthd/berth/internal/core/resource"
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

// A connection waits for a VM that is being replaced, and fails immediately if only the user can start the VM.
func TestDestinationOfVM(t *testing.T) {
	for state, want := range map[string]problem.Kind{
		berthv1.VMRunning: "", berthv1.VMMigrating: "", berthv1.VMStopping: problem.Unavailable, berthv1.VMFailed: problem.Unavailable,
		berthv1.VMStopped: problem.Conflict, berthv1.VMPaused: problem.Conflict, berthv1.VMDeleting: problem.Conflict,
	} {
		if down := destinationOfVM(&berthv1.VMInfo{Name: "db", State: state, AllocId: "a1"}).down; problem.KindOf(down) != want {
			t.Errorf("%s: got %v, want %q", state, down, want)
		}
	}
}

func TestLeftoversOfAJobsVM(t *testing.T) {
	a, _, _ := testApp()
	config := &berthv1.QemuConfig{Image: "clone-old@sha256:1", Disks: []*berthv1.QemuDisk{{Name: "data", Image: "clone-old-data"}, {Name: "other", Image: "clone-older"}}}
	vm := &berthv1.VMInfo{Kind: "job", Job: "old", Disks: []*berthv1.VMDiskInfo{{Name: "root"}, {Name: "recovery", Volume: "old.g.recovery-0", Pool: "local"}}}
	var got []string
	for _, line := range a.leftovers(vm, &berthv1.Task{Driver: "qemu", Config: resource.Encode(config)}) {
		got = append(got, line[strings.LastIndexByte(line, ' ')+1:])
	}
	if want := "old.g.recovery-0 clone-old clone-old-data"; strings.Join(got, " ") != want {
		t.Errorf("got %q, want %s", got, want)
	}
}

// The adoption of a volume's data needs its ID.
func TestVolumeStatusShowsTheIDOfMissingData(t *testing.T) {
	for _, missing := range []bool{false, true} {
		a, out, _ := testApp()
		a.printPoolVolume(&berthv1.Volume{State: &berthv1.VolumeState{Id: "v1", Missing: missing}})
		if strings.Contains(out.String(), "Data ID  v1\n") != missing {
			t.Errorf("missing=%t: got\n%s", missing, out)
		}
	}
}

func TestSetupFailure(t *testing.T) {
	task := &berthv1.TaskState{Events: []*berthv1.TaskEvent{{Type: "received"}, {Type: "setup failed", Message: "no space left"}}}
	alloc := &berthv1.Alloc{Tasks: []*berthv1.TaskState{{}, task}}
	if got := setupFailure(alloc); got != "no space left" {
		t.Errorf("got %q", got)
	}
	task.Events = append(task.Events, &berthv1.TaskEvent{Type: "started"})
	if got := setupFailure(alloc); got != "" {
		t.Errorf("after a start: got %q", got)
	}
}
