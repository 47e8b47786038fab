package backup

import (
	"context"
	"testing"

	"github.com/spf13/cobra"
	"google.golang.org/grpc"

	"github.com/berthd/berth/client"
	"github.com/berthd/berth/command/internal/cli/clitest"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// sourceLookups answers the lookups of a backup's source.
type sourceLookups struct {
	berthv1.VMServiceClient
	berthv1.AllocServiceClient
	vmErr, allocErr error
}

func (s sourceLookups) GetVM(context.Context, *berthv1.GetVMRequest, ...grpc.CallOption) (*berthv1.VMInfo, error) {
	return &berthv1.VMInfo{Name: "cafe", AllocId: "a1"}, s.vmErr
}

func (s sourceLookups) GetAlloc(context.Context, *berthv1.GetAllocRequest, ...grpc.CallOption) (*berthv1.Alloc, error) {
	return &berthv1.Alloc{Id: "a1"}, s.allocErr
}

// A source that may be ambiguous must not be restored.
func TestBackupSourceLookupFails(t *testing.T) {
	failure := func(kind problem.Kind) error { return problem.New(kind, "", "the lookup failed") }
	for name, tc := range map[string]struct {
		lookups sourceLookups
		runs    bool
	}{
		"the VM is unavailable":         {lookups: sourceLookups{vmErr: failure(problem.Unavailable)}},
		"the allocation is unavailable": {lookups: sourceLookups{allocErr: failure(problem.Unavailable)}},
		"a job has several VMs":         {lookups: sourceLookups{vmErr: failure(problem.Invalid)}},
		"no VM has the name":            {lookups: sourceLookups{vmErr: failure(problem.NotFound)}, runs: true},
	} {
		a, _, _ := clitest.App()
		a.Client = &client.Client{VMs: tc.lookups, Allocs: tc.lookups}
		cmd, ran := &cobra.Command{}, false
		cmd.SetContext(t.Context())
		err := orVMName(a, cmd, []string{"cafe"}, func(*cobra.Command, []string) error {
			ran = true
			return nil
		})
		if ran != tc.runs || (err == nil) != tc.runs {
			t.Errorf("%s: ran = %t with error %v, want %t", name, ran, err, tc.runs)
		}
	}
}

// A VM whose name also selects its own allocation is the source, unless another task is named.
func TestBackupSourceMatchesOwnAllocation(t *testing.T) {
	for task, want := range map[string]string{"": "a1", "other": "cafe"} {
		a, _, _ := clitest.App()
		a.Client = &client.Client{VMs: sourceLookups{}, Allocs: sourceLookups{}}
		cmd, source := &cobra.Command{}, ""
		cmd.SetContext(t.Context())
		cmd.Flags().String("task", task, "")
		err := orVMName(a, cmd, []string{"cafe"}, func(_ *cobra.Command, args []string) error {
			source = args[0]
			return nil
		})
		if source != want || err != nil {
			t.Errorf("-task %q: source %q with error %v, want %q", task, source, err, want)
		}
	}
}
