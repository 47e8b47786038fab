package packs

import (
	"context"

	"github.com/berthd/berth/internal/packs/pack"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/workload/specparse"
)

const tooCostly = "simplify the pack's HCL files"

var inspect = specparse.InChild("berth-pack-inspector", tooCostly, func(q *berthv1.InspectPackRequest) (*berthv1.PackInfo, error) {
	p, err := pack.New(q.GetFiles())
	if err != nil {
		return nil, err
	}
	r, err := p.Describe(pack.Input{})
	if err != nil {
		return nil, err
	}
	return r.Info, nil
})

// checkCost fails if a request's files exceed the parser's limits, before the server itself parses
// them. The deployment reports other errors, because they may depend on stored values.
var checkCost = specparse.InChild("berth-pack-checker", tooCostly, func(q *berthv1.ChangePackRequest) (*berthv1.PackInfo, error) {
	if p, err := pack.New(q.GetFiles()); err == nil {
		_, _ = p.Render(pack.Input{Values: q.GetValues(), ValueFiles: q.GetValueFiles()})
	}
	return &berthv1.PackInfo{}, nil
})

func (packService) InspectPack(ctx context.Context, q *berthv1.InspectPackRequest) (*berthv1.PackInfo, error) {
	return inspect(ctx, q)
}
