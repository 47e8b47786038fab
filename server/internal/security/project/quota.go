package project

import (
	"cmp"
	"fmt"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/berthd/berth/internal/security/securitykind"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

func (p *planner) settings(stored *berthv1.Namespace, q *berthv1.CreateProjectRequest, template string) error {
	next, outcome := proto.CloneOf(stored), Unchanged
	if stored == nil {
		declared, err := securitykind.QuotaOf(p.template.GetQuota())
		if err != nil {
			return err
		}
		builtin, _ := securitykind.QuotaOf(securitykind.BuiltinProjectTemplate.GetQuota()) // it is valid
		next, outcome = &berthv1.Namespace{Name: p.name, Template: template, Quota: declared.Completed(builtin)}, Created
	}
	if proto.Size(q.GetQuota()) > 0 {
		next.Quota = q.GetQuota().Completed(next.GetQuota())
	}
	if stored != nil && !proto.Equal(stored.GetQuota(), next.GetQuota()) {
		outcome = Changed
	}
	if next.Description = cmp.Or(q.GetDescription(), next.GetDescription()); !proto.Equal(stored, next) {
		next.Members, p.Settings = nil, next
	}
	p.part("quota", outcome, "%s", describeQuota(next.GetQuota()))
	return nil
}

func describeQuota(q *berthv1.Quota) string {
	var amounts []string
	add := func(n uint64, per float64, unit string) {
		if n > 0 {
			amounts = append(amounts, fmt.Sprintf("%.6g %s", float64(n)/per, unit))
		}
	}
	add(q.GetCpuMilli(), 1000, "CPUs")
	add(q.GetMemoryMib(), 1024, "GiB of memory")
	add(q.GetStorageMib(), 1024, "GiB of volumes")
	add(q.GetDevicesMilli()["gpu"], 1000, "GPU")
	return cmp.Or(strings.Join(amounts, ", "), "no limit on CPUs, memory and volumes")
}
