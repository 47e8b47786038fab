package server

import (
	"bytes"
	"context"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/encoding/prototext"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/api"
	"github.com/berthd/berth/server/internal/core/state"
)

const bmcPassword = "correct-horse"

func (s *securedServer) enrollMachine() *berthv1.Machine {
	orPanic(berthv1.NewKeyringServiceClient(s.conn).RotateKeyring(s.admin, &berthv1.RotateKeyringRequest{})) // waits for the first key
	return orPanic(berthv1.NewMachineServiceClient(s.conn).EnrollMachine(s.admin, &berthv1.EnrollMachineRequest{
		Name: "m1", Password: bmcPassword, Spec: &berthv1.MachineSpec{Bmc: "ipmi://bmc.invalid", BootMac: "02:00:00:00:00:01"},
	}))
}

func TestBMCPasswordReachesOnlyTheConductor(t *testing.T) {
	s := startSecuredServer(t, api.AuthEnforce, nil)
	ctx, cancel := context.WithCancel(s.admin)
	defer cancel()
	events := orPanic(berthv1.NewStatusServiceClient(s.conn).StreamEvents(ctx, &berthv1.StreamEventsRequest{Topics: []string{"machine"}}))
	orPanic(events.Recv()) // the first heartbeat
	enrolled, machines := s.enrollMachine(), berthv1.NewMachineServiceClient(s.conn)
	event := orPanic(events.Recv())
	for event.GetTopic() == "" {
		event = orPanic(events.Recv())
	}
	for _, m := range []*berthv1.Machine{
		enrolled, event.GetMachine(), orPanic(machines.GetMachine(s.admin, &berthv1.GetMachineRequest{Machine: "m1"})),
		orPanic(machines.ListMachines(s.admin, &berthv1.ListMachinesRequest{})).GetMachines()[0],
	} {
		if m.GetName() != "m1" || strings.Contains(prototext.Format(m), "credential") {
			t.Errorf("the API returned %v", m)
		}
	}

	first := s.store.View().MachineNamed("m1").GetCredential().GetKeyId()
	orPanic(berthv1.NewKeyringServiceClient(s.conn).RotateKeyring(s.admin, &berthv1.RotateKeyringRequest{}))
	until(t, "re-encryption", func() bool { return s.store.View().MachineNamed("m1").GetCredential().GetKeyId() != first })
	var stored bytes.Buffer
	s.want(s.store.View().Write(&stored), "")
	if first == "" || strings.Contains(stored.String(), bmcPassword) {
		t.Error("the password is stored in plain text")
	}

	node, other := s.newNode(), s.newNode()
	orPanic(machines.EnrollMachine(s.admin, &berthv1.EnrollMachineRequest{Name: "m2", Mode: "adopt", Spec: &berthv1.MachineSpec{Bmc: "ipmi://m2.invalid", Zone: "other"}}))
	if listed := orPanic(s.rpc.ListCertificates(s.admin, &berthv1.ListCertificatesRequest{})).GetCertificates(); len(listed) != 2 {
		t.Errorf("a machine's node needs no certificate, but the list is %v", listed)
	}
	conductor := berthv1.NewConductorServiceClient(s.dial(node.keys.ClientTLS()))
	s.want(errorOf(conductor.SyncMachines(s.ctx, &berthv1.SyncMachinesRequest{NodeId: other.id, InstanceId: "i"})), "the certificate belongs to")
	request := &berthv1.SyncMachinesRequest{NodeId: node.id, InstanceId: "i"}
	s.want(errorOf(conductor.SyncMachines(s.ctx, request)), "is not approved as a conductor")
	if listed := orPanic(s.rpc.ListConductors(s.admin, &berthv1.ListConductorsRequest{})).GetConductors(); len(listed) != 1 || listed[0].GetApproveTime() != nil {
		t.Errorf("conductors = %v, want one that is waiting", listed)
	}
	orPanic(s.rpc.ApproveConductor(s.admin, &berthv1.ApproveConductorRequest{Node: node.id}))
	var orders []*berthv1.MachineOrder
	for len(orders) == 0 {
		orders = orPanic(conductor.SyncMachines(s.ctx, &berthv1.SyncMachinesRequest{NodeId: node.id, InstanceId: "i"})).GetOrders()
	}
	if got := orders[0].GetPassword(); got != bmcPassword {
		t.Errorf("the conductor got the password %q", got)
	}
	orPanic(s.rpc.RevokeConductor(s.admin, &berthv1.RevokeConductorRequest{Node: node.id}))
	s.want(errorOf(conductor.SyncMachines(s.ctx, request)), "is not approved")
	s.want(errorOf(conductor.ReportMachine(s.ctx, &berthv1.ReportMachineRequest{NodeId: node.id})), "is not approved")
	s.want(errorOf(conductor.IssueMachineToken(s.ctx, &berthv1.IssueMachineTokenRequest{NodeId: node.id})), "is not approved")
}

func TestRestoreQuarantinesOperations(t *testing.T) {
	s := startSecuredServer(t, api.AuthEnforce, nil)
	s.enrollMachine()
	var snapshot bytes.Buffer
	s.want(s.cluster.Save(s.ctx, &snapshot), "")

	dir := t.TempDir()
	orPanic(Seed(dir, bytes.NewReader(snapshot.Bytes())))
	survivor, seeded, err := OpenSurvivor(s.ctx, dir)
	s.want(err, "")
	s.want(survivor.Close(), "")
	if epoch := seeded.MachineNamed("m1").GetEpoch(); epoch != 2 {
		t.Errorf("epoch %d: Seed and OpenSurvivor must each revoke the conductor", epoch)
	}
	s.want(s.cluster.Restore(s.ctx, &snapshot), "")
	for _, m := range []*berthv1.Machine{seeded.MachineNamed("m1"), s.store.View().MachineNamed("m1")} {
		if !m.GetRestored() || m.GetQuarantine() == nil {
			t.Errorf("after a restore: %v", m)
		}
	}
}

func TestRestoreDoesNotResumeAVolumeDeletion(t *testing.T) {
	store := state.New()
	store.Update(1, time.Now(), func(tx *state.Tx) {
		tx.PutVolume(&berthv1.Volume{Namespace: "default", Name: "data", NodeId: "n1", Status: berthv1.Volume_deleting, Intent: &berthv1.VolumeIntent{}})
	})
	distrust(store)
	if v := store.View().Volume("default", "data", "n1"); v == nil || v.GetIntent() != nil {
		t.Errorf("after a restore: %v", v)
	}
}
