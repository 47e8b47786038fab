package jobspec

import (
	"testing"

	"google.golang.org/protobuf/proto"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

func TestNodePoolEnablesNothingByDefault(t *testing.T) {
	pool := &berthv1.NodePoolPolicy{}
	if ApplyDefaults(pool); proto.Size(pool) > 0 {
		t.Errorf("an empty node_pool becomes %v", pool)
	}
}
