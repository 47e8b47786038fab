package securitykind

import (
	"cmp"
	"maps"
	"math"
	"slices"
	"strconv"

	"github.com/berthd/berth/internal/core/resource"
	"github.com/berthd/berth/internal/network/networkkind"
	"github.com/berthd/berth/internal/workload/workloadkind"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// ProjectPartName is the name of a project's network, security group and workload defaults.
const ProjectPartName = "default"

// BuiltinProjectTemplate has the blocks that a template omits. Callers must not modify it.
var BuiltinProjectTemplate = &berthv1.ProjectTemplate{
	Quota: &berthv1.QuotaManifest{
		CpuMilli: 16_000, MemoryMib: 64 << 10, DiskMib: 200 << 10, StorageMib: 500 << 10, Allocs: 200, Devices: map[string]string{"gpu": "1", "vf": "4"},
	},
	Network:       &berthv1.TenantNetwork{Subnets: []string{"10.64.0.0/22"}},
	SecurityGroup: &berthv1.SecurityGroup{Ingress: []*berthv1.SecurityRule{{From: []string{"network:" + ProjectPartName}}}},
	Backup:        &berthv1.BackupPolicy{Target: "default", Schedule: "0 2 * * *", Keep: 7},
}

// ProjectTemplate is the kind "project_template". It refers to no resource: a project leaves out the
// parts that the cluster cannot provide.
var ProjectTemplate = &resource.Kind[*berthv1.ProjectTemplate]{
	Info: resource.Info{
		Name: "project_template", Description: "The quota, limits, network and backup policy of new projects.",
		Scope: resource.Cluster, Since: 4, Read: "cluster-read", Write: "cluster-write",
	},
	Example:  BuiltinProjectTemplate,
	Validate: validateProjectTemplate,
	Columns: []resource.Column[*berthv1.ProjectTemplate]{
		{Title: "subnets", Value: func(t *berthv1.ProjectTemplate) string { return resource.Join(t.GetNetwork().GetSubnets()) }},
		{Title: "omit", Value: func(t *berthv1.ProjectTemplate) string { return resource.Join(t.GetOmit()) }},
	},
}

func validateProjectTemplate(t *berthv1.ProjectTemplate) error {
	if _, err := QuotaOf(t.GetQuota()); err != nil {
		return err
	}
	if n := t.GetNetwork(); n.GetPhysical() != nil || len(n.GetExternalAddresses()) > 0 {
		return resource.Invalid("network", "projects cannot share a physical network or fixed external addresses").WithRemedy("remove physical and external_addresses")
	} else if n != nil {
		if err := networkkind.ValidateNetwork(n); err != nil {
			return within("network", err)
		}
	}
	for _, ref := range networkkind.SecurityGroupRefs(t.GetSecurityGroup()) {
		if ref != networkkind.NeedsOVN && ref.Name != ProjectPartName {
			return resource.Invalid("security_group", "a new project has no %s %q", ref.Kind, ref.Name).WithRemedy(`use addresses, "network:default" or "group:default"`)
		}
	}
	return cmp.Or(within("limits", validateLimits(t.GetLimits())), within("security_group", networkkind.SecurityGroup.Validate(t.GetSecurityGroup())),
		resource.CheckOptionalName("backup.target", t.GetBackup().GetTarget()))
}

// within moves an error, which may be nil, into a block.
func within(block string, err error) error {
	if err == nil {
		return nil
	}
	p := *problem.From(err)
	p.Field = block + "." + p.Field
	return &p
}

// QuotaOf converts a declared quota. It returns nil for nil.
func QuotaOf(m *berthv1.QuotaManifest) (*berthv1.Quota, error) {
	if m == nil {
		return nil, nil
	}
	q := &berthv1.Quota{
		CpuMilli: m.GetCpuMilli(), MemoryMib: m.GetMemoryMib(), DiskMib: m.GetDiskMib(), StorageMib: m.GetStorageMib(), Allocs: m.GetAllocs(),
		BestEffortCpuMilli: m.GetBestEffortCpuMilli(), BestEffortMemoryMib: m.GetBestEffortMemoryMib(), DevicesMilli: map[string]uint64{},
	}
	for _, kind := range slices.Sorted(maps.Keys(m.GetDevices())) {
		n, err := strconv.ParseFloat(m.GetDevices()[kind], 64)
		if err != nil || !(n >= 0 && n < 1e12) {
			return nil, resource.Invalid("quota.devices["+kind+"]", "invalid number of devices %q", m.GetDevices()[kind])
		}
		q.DevicesMilli[kind] = uint64(math.Round(n * 1000))
	}
	return q, nil
}

// ProjectParts returns the resources that are deleted with a project, users first.
func ProjectParts(s resource.State, ns *berthv1.Namespace) (parts []*berthv1.Resource) {
	if ns.GetTemplate() == "" {
		return nil
	}
	for _, kind := range []resource.Definition{workloadkind.WorkloadDefaults, networkkind.SecurityGroup, networkkind.Network} {
		if r := s.Resource(kind.About().Ref(ns.GetName(), ProjectPartName)); r != nil {
			parts = append(parts, r)
		}
	}
	return parts
}
