package command

import (
	"context"
	"testing"

	"github.com/spf13/cobra"
	"google.golang.org/grpc"

	"github.com/berthd/berth/client"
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
	return nil, s.allocErr
}

// A source that may be ambiguous must not be restored.
func TestBackupSourceLookupFails(t *testing.T) {
	failure := problem.New(problem.Unavailable, "", "no leader")
	for name, lookups := range map[string]sourceLookups{"VM": {vmErr: failure}, "allocation": {allocErr: failure}} {
		a, _, _ := testApp()
		a.Client = &client.Client{VMs: lookups, Allocs: lookups}
		cmd := &cobra.Command{}
		cmd.SetContext(t.Context())
		err := a.orVMName(cmd, []string{"cafe"}, func(*cobra.Command, []string) error {
			t.Errorf("the command ran after a failed lookup of the %s", name)
			return nil
		})
		if !problem.Is(err, problem.Unavailable) {
			t.Errorf("lookup of the %s: got %v, want its error", name, err)
		}
	}
}
