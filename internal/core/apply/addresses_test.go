package apply

import (
	"context"
	"fmt"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"

	"github.com/berthd/berth/client"
	"github.com/berthd/berth/jobspec"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// twoInstances lists the ports of db.g[0] and db.g[1], which only nodes with OVN can have.
type twoInstances struct{ berthv1.NetworkServiceClient }

func (twoInstances) ListAttachments(context.Context, *berthv1.ListAttachmentsRequest, ...grpc.CallOption) (*berthv1.ListAttachmentsResponse, error) {
	return &berthv1.ListAttachmentsResponse{Attachments: []*berthv1.Attachment{
		{Instance: "db.g[1]", Grant: &berthv1.AttachmentGrant{Network: "lan", Addresses: []string{"10.0.0.4/24", "fd00::4/64"}}},
		{Instance: "db.g[0]", Grant: &berthv1.AttachmentGrant{Network: "lan", Addresses: []string{"10.0.0.9/24", "fd00::9/64"}}},
	}}, nil
}

func TestAddressesOfInstances(t *testing.T) {
	c := New(&client.Client{Networks: twoInstances{}})
	for _, test := range []struct {
		group, attach, want string
		notes               int
	}{
		{"count = 2\nstateful {}", "", "[10.0.0.9 fd00::9 10.0.0.4 fd00::4]", 0},
		{"count = 2", "", "[]", 0},
		{"count = 2", `addresses = ["10.0.0.9", "10.0.0.4", "10.0.0.5"]`, "[10.0.0.9 10.0.0.4 10.0.0.5 fd00::9 fd00::4]", 0},
		{"count = 3\nstateful {}", "", "[]", 1},
	} {
		job, err := jobspec.Parse(fmt.Appendf(nil, "job \"db\" {\ngroup \"g\" {\n%s\nnetwork {\nattach \"lan\" {\n%s\n}\n}\ntask \"t\" { driver = \"mock\" }\n}\n}", test.group, test.attach),
			jobspec.Options{Format: jobspec.HCL})
		if err != nil {
			t.Fatal(err)
		}
		job = jobspec.Canonicalize(job)
		o := ready(ID{"job", "default", "db"}, job, job)
		e, err := c.Export(t.Context(), []*Object{o}, false)
		if err != nil {
			t.Fatal(err)
		}
		spec := e.Documents[0].Spec
		if got := fmt.Sprint(slotOf(spec, "g/lan").get()); got != test.want || len(e.Notes) != test.notes {
			t.Errorf("%q: got %s and the notes %q, want %s", test.group, got, e.Notes, test.want)
		}
		kind, _ := c.Kind("job")
		if bare, err := (&Change{kind: kind, spec: spec, Live: o}).withoutHeld(t.Context()); err != nil || test.want != "[]" && !proto.Equal(bare, job) {
			t.Errorf("%q: the export would change the job in its own cluster: %v, %v", test.group, bare, err)
		}
	}
}
