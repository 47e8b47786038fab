package packs

import (
	"context"

	"github.com/berthd/berth/internal/lib/reexec"
	"github.com/berthd/berth/internal/packs/pack"
	"github.com/berthd/berth/internal/workload/specchild"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

const tooCostly = "simplify the pack's HCL files"

var (
	inspector   = specchild.Parser[*berthv1.InspectPackRequest, *berthv1.PackInfo]{Name: "berth-pack-inspector", Remedy: tooCostly}
	costChecker = specchild.Parser[*berthv1.ChangePackRequest, *berthv1.PackInfo]{Name: "berth-pack-checker", Remedy: tooCostly}
	linter      = specchild.Parser[*berthv1.PublishPackRequest, *berthv1.PackInfo]{Name: "berth-pack-linter", Remedy: tooCostly}
)

// Helpers are the child processes that parse packs.
var Helpers = []reexec.Process{inspector.Helper(inspect), costChecker.Helper(checkCost), linter.Helper(lint)}

func inspect(q *berthv1.InspectPackRequest) (*berthv1.PackInfo, error) {
	p, err := pack.New(q.GetFiles())
	if err != nil {
		return nil, err
	}
	r, err := p.Describe(pack.Input{})
	if err != nil {
		return nil, err
	}
	return r.Info, nil
}

// checkCost fails if a request's files exceed the parser's limits, before the server itself parses
// them. The deployment reports other errors, because they may depend on stored values.
func checkCost(q *berthv1.ChangePackRequest) (*berthv1.PackInfo, error) {
	if p, err := pack.New(q.GetFiles()); err == nil {
		_, _ = p.Render(pack.Input{Values: q.GetValues(), ValueFiles: q.GetValueFiles()})
	}
	return &berthv1.PackInfo{}, nil
}

func (packService) InspectPack(ctx context.Context, q *berthv1.InspectPackRequest) (*berthv1.PackInfo, error) {
	return inspector.Call(ctx, q)
}
