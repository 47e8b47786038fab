package berthv1

import (
	"testing"

	"google.golang.org/protobuf/proto"
)

func TestRequirementOf(t *testing.T) {
	vfio := &Task{Resources: &Resources{Devices: []*DeviceAsk{{}, {Vfio: true}}}}
	for _, c := range []struct {
		message proto.Message
		want    Requirement
	}{
		{(*Group)(nil), Requirement{}},
		{&Group{Network: &Network{Mode: "host"}, Tasks: []*Task{{Driver: "exec"}}}, Requirement{}},
		{&Group{Network: &Network{Mode: "bridge"}}, Requirement{2, "network.mode"}},
		{&Job{Groups: []*Group{{}, {Tasks: []*Task{vfio}}}}, Requirement{2, "groups.tasks.resources.devices.vfio"}},
	} {
		if got := RequirementOf(c.message); got != c.want {
			t.Errorf("RequirementOf(%v) = %+v, want %+v", c.message, got, c.want)
		}
	}
}

// An entry without the option would halt older followers during an upgrade.
func TestNewLogEntriesAreGated(t *testing.T) {
	const ungated = 23 // those of level 1, and FeatureLevelRaised
	facts, n := (&LogEntry{}).ProtoReflect().Descriptor().Oneofs().ByName("fact").Fields(), 0
	for i := range facts.Len() {
		switch level := since(facts.Get(i)); {
		case level == 0:
			n++
		case level > FeatureLevel():
			t.Errorf("%s needs level %d, which this build does not support", facts.Get(i).Name(), level)
		}
	}
	if n != ungated {
		t.Errorf("%d kinds of log entry have no (since) option, want %d", n, ungated)
	}
}
