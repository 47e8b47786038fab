package alloc

import (
	"context"
	"strconv"
	"testing"

	"google.golang.org/grpc"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// movedNodes counts the requests for nodes, whose address is always 192.0.2.9.
type movedNodes struct {
	berthv1.NodeServiceClient
	calls int
}

func (m *movedNodes) GetNode(context.Context, *berthv1.GetNodeRequest, ...grpc.CallOption) (*berthv1.Node, error) {
	m.calls++
	return &berthv1.Node{Address: "192.0.2.9"}, nil
}

func (m *movedNodes) ListNodes(context.Context, *berthv1.ListNodesRequest, ...grpc.CallOption) (*berthv1.ListNodesResponse, error) {
	m.calls++
	return &berthv1.ListNodesResponse{Nodes: []*berthv1.Node{{Id: "7", Address: "192.0.2.9"}}}, nil
}

func TestPortsOnManyNodesTakeOneList(t *testing.T) {
	var allocs []*berthv1.Alloc
	for i := range 100 {
		allocs = append(allocs, &berthv1.Alloc{
			Id: "a" + strconv.Itoa(i), NodeId: strconv.Itoa(i), Assignment: &berthv1.Assignment{Ports: []*berthv1.PortGrant{{Port: 80}}},
		})
	}
	service := &movedNodes{}
	if nodes := NodesOfPorts(t.Context(), service, allocs...); nodes["a7"].GetAddress() != "192.0.2.9" || service.calls != 1 {
		t.Errorf("got %v after %d requests, want a7's node after 1", nodes, service.calls)
	}
}

func TestPortsShowTheNodesCurrentAddress(t *testing.T) {
	var allocs []*berthv1.Alloc
	for _, id := range []string{"a", "b"} {
		allocs = append(allocs, &berthv1.Alloc{
			Id: id, NodeId: "n", Status: berthv1.Alloc_running,
			Assignment: &berthv1.Assignment{Ports: []*berthv1.PortGrant{{Name: "http", Address: "192.0.2.1", Port: 80}}},
		})
	}
	service := &movedNodes{}
	nodes := NodesOfPorts(t.Context(), service, allocs...)
	if got := FormatPorts(allocs[1], nodes["b"]); got != "http=192.0.2.9:80" || service.calls != 1 {
		t.Errorf("got %q after %d requests, want the new address after 1", got, service.calls)
	}
	if got := FormatPorts(allocs[1], nil); got != "http=192.0.2.1:80" {
		t.Errorf("without access to the node: got %q", got)
	}
}
