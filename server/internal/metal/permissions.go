package metal

import (
	"github.com/berthd/berth/internal/security/identity"
	"github.com/berthd/berth/server/internal/core/permit"
	"github.com/berthd/berth/server/internal/security/acl"
)

var permissions = permit.Rules{
	"MachineService/ListMachines":      permit.InCluster(acl.ClusterRead),
	"MachineService/GetMachine":        permit.InCluster(acl.ClusterRead),
	"MachineService/GetMachineSensors": permit.InCluster(acl.ClusterRead),
	"MachineService/CheckMachine":      permit.InCluster(acl.ClusterRead),
	"MachineService/GetFencingPolicy":  permit.InCluster(acl.ClusterRead),
	"MachineService/EnrollMachine":     permit.InCluster(acl.Admin),
	"MachineService/DeleteMachine":     permit.InCluster(acl.Admin),
	"MachineService/OperateMachine":    permit.InCluster(acl.NodeWrite),
	"MachineService/PowerMachine":      permit.InCluster(acl.NodeWrite),
	"MachineService/AttachMachine":     permit.InCluster(acl.Admin).Local(),
	"MachineService/SetFencingPolicy":  permit.InCluster(acl.ClusterWrite).Idempotent(),

	"ConductorService/SyncMachines":      permit.PeerOnly(identity.Node),
	"ConductorService/ReportMachine":     permit.PeerOnly(identity.Node),
	"ConductorService/IssueMachineToken": permit.PeerOnly(identity.Node).Audited(),
}
