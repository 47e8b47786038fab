package api

import (
	"testing"

	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/state"
)

func TestSubmitterStaysOutOfSidecars(t *testing.T) {
	c := newUserCluster(t)
	c.addUser("alice", "developer:shop")
	alice := c.leader.store.View().UserNamed("alice").GetId()
	c.update(func(tx *state.Tx) {
		tx.PutJob(&berthv1.Job{
			Namespace: "shop", Name: "shop", Version: 1, RunAsSubmitter: true, UnixUser: &berthv1.UnixUser{UserId: alice, Name: "alice"},
			Groups: []*berthv1.Group{{Name: "web", Tasks: []*berthv1.Task{
				{Name: "t", Driver: "container"}, {Name: "shipper", Driver: "container", Injected: &berthv1.Injection{Source: "sidecar/logs"}},
			}}},
		})
	})
	ctx := withToken(t.Context(), c.loginOf(alice))
	allocs := berthv1.NewAllocServiceClient(c.connect(c.leader, c.asUser))
	exec, err := allocs.Exec(ctx)
	noError(t, err)
	noError(t, exec.Send(&berthv1.ExecFrame{Body: &berthv1.ExecFrame_Start{Start: &berthv1.ExecStart{AllocId: shopID, Task: "shipper", Command: []string{"sh"}}}}))
	_, execErr := exec.Recv()
	attach, err := allocs.Attach(ctx)
	noError(t, err)
	noError(t, attach.Send(&berthv1.AttachFrame{Body: &berthv1.AttachFrame_Start{Start: &berthv1.AttachStart{AllocId: shopID, Task: "shipper", Channel: "console"}}}))
	_, attachErr := attach.Recv()
	for _, err := range []error{execErr, attachErr} {
		wantRefusal(t, problem.From(err), problem.Denied, `"privileged"`)
	}
}
