package metal

import (
	"fmt"
	"strings"
	"testing"
	"time"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

const debian = "image = \"debian\"\n" + smallest

// deployed returns a conductor after job "db" was installed on m1, whose data disk then holds data.
func (f *fixture) deployed() *testConductor {
	c := f.conductor("c1", "")
	f.enroll("m1", 64, "")
	f.equal(c.work(), "m1 verify, m1 inspect")
	f.submit(f.job("db", "", debian))
	f.equal(f.allocs("db"), "[0@m1 pending]")
	f.equal(c.work(), "m1 deploy m1-root")
	f.equal(f.allocs("db"), "[0@m1 running]")
	f.content["m1-data"] = "db"
	return c
}

func TestStopKeepsDisksUntilCleaned(t *testing.T) {
	inBubble(t, func(f *fixture) {
		c := f.deployed()
		f.equal(f.machine("m1").GetClass(), "amd64-2c-64g-1nvme-1hdd")
		f.contains(f.do("m1", "clean"), "in use")
		f.stopJob("db", false)
		f.equal(c.work(), "m1 power_off")
		f.equal(f.machine("m1").GetPhase(), "retained")

		other := f.job("web", "", debian)
		f.contains(f.explain(other), "holds the data of another job")
		f.submit(other)
		f.submit(f.job("db", "", debian))
		f.equal(c.work(), "m1 boot")
		f.equal(f.allocs("db"), "[0@m1 running]")

		f.stopJob("db", false)
		f.equal(c.work(), "m1 power_off")
		f.must(f.do("m1", "clean"))
		f.equal(c.work(), "m1 clean m1-data m1-root, m1 deploy m1-root")
		f.equal(f.allocs("web"), "[0@m1 running]")

		f.stopJob("web", true)
		f.equal(c.work(), "m1 power_off, m1 clean m1-data m1-root")
		f.equal(f.machine("m1").GetPhase(), "available")
	})
}

func TestEnrollmentErasesOnlyOnRequest(t *testing.T) {
	inBubble(t, func(f *fixture) {
		c := f.conductor("c1", "")
		for _, mode := range []string{"keep", "clean", "adopt"} {
			f.content[mode+"-data"] = "foreign"
			f.enroll(mode, 64, mode)
		}
		f.equal(c.work(), "adopt verify, clean verify, keep verify, clean inspect, keep inspect, clean clean clean-data clean-root")
		f.equal([]any{f.machine("keep").GetPhase(), f.machine("clean").GetPhase(), f.machine("adopt").GetPhase()}, "[retained available adopted]")
		f.submit(f.job("db", "count = 3", debian))
		f.equal(c.work(), "clean deploy clean-root")

		f.must(f.operate("adopt", &berthv1.OperateMachineRequest{Action: "adopt", Owner: &berthv1.MachineOwner{Namespace: "default", Job: "db", Group: "g"}}))
		f.equal(c.work(), "adopt verify, adopt boot")
		f.must(f.operate("keep", &berthv1.OperateMachineRequest{Action: "clean", Disks: []string{"sda"}}))
		f.equal(c.work(), "keep clean keep-data, keep deploy keep-root")
		f.equal(f.allocs("db"), "[0@clean running 1@adopt running 2@keep running]")
		f.equal(f.content["adopt-data"], "foreign")
	})
}

func TestSmallestMachineThatFits(t *testing.T) {
	inBubble(t, func(f *fixture) {
		c := f.conductor("c1", "")
		for _, gib := range []uint64{512, 16, 128, 64, 256} {
			f.enroll(fmt.Sprint("m", gib), gib, "")
		}
		c.work()
		job := f.job("db", "count = 2", debian)
		job.Groups[0].Tasks[0].Resources.MemoryMib = 32 << 10
		f.submit(job)
		f.equal(c.work(), "m128 deploy m128-root, m64 deploy m64-root")
		f.contains(f.explain(f.job("a", "", `image = "debian"`)), "several disks match root_disk")
		f.contains(f.explain(f.job("b", "", "image = \"debian\"\nroot_disk { min_size = \"2TB\" }")), "no disk outside keep_disks matches")
		f.equal(f.explain(f.job("c", "", "image = \"debian\"\nkeep_disks = [\"*-data\"]")), "<nil>")
	})
}

func TestOnlyImageOrGenerationReinstall(t *testing.T) {
	inBubble(t, func(f *fixture) {
		c := f.deployed()
		f.enroll("spare", 8, "")
		c.work()
		f.image("debian", "3")
		for _, step := range []struct{ group, config, warning, operations string }{
			{"", `image = "debian@sha256:` + strings.Repeat("3", 64) + "\"\n" + smallest, "", ""},
			{"", debian + `cloud_init { hostname = "db" }`, "", ""},
			{"", "image = \"debian\"\nroot_disk { serial = \"gone\" }", "", ""},
			{`meta = { a = "b" }`, debian, "", "m1 power_off, m1 boot"},
			{"", "image = \"ubuntu\"\n" + smallest, "which wipes nvme0n1 (S/N m1-root, 100.0 GiB)]", "m1 power_off, m1 deploy m1-root"},
			{"", debian + "wipe_disks = [\"*\"]\nkeep_disks = [\"*-data\"]", "(S/N m1-root, 100.0 GiB)]", "m1 power_off, m1 deploy m1-root"},
			{"", "image = \"ubuntu\"\nroot_disk { pick = \"largest\" }\nkeep_disks = [\"*-root\"]", "now selects data disk sda", "m1 power_off"},
			{"", debian + "generation = \"2\"\nwipe_disks = [\"*-data\"]", "GiB), sda (S/N m1-data", "m1 power_off, m1 deploy m1-root m1-data"},
		} {
			f.equal(f.content["m1-data"], "db")
			job := f.job("db", step.group, step.config)
			if warnings := Warnings(f.store.View(), job); step.warning == "" {
				f.equal(warnings, "[]")
			} else {
				f.contains(warnings, step.warning)
			}
			f.submit(job)
			f.equal(c.work(), step.operations)
		}
		f.equal(f.allocs("db"), "[0@m1 running]")
	})
}

func TestRollingReinstall(t *testing.T) {
	inBubble(t, func(f *fixture) {
		c := f.conductor("c1", "")
		f.enroll("m1", 8, "")
		f.enroll("m2", 16, "")
		c.work()
		const group = "count = 2\nupdate { max_parallel = 1 }"
		f.submit(f.job("db", group, debian))
		c.work()
		f.submit(f.job("db", group, "image = \"ubuntu\"\n"+smallest))
		f.equal(c.work(), "m1 power_off, m1 deploy m1-root, m2 power_off, m2 deploy m2-root")
		f.equal(f.allocs("db"), "[0@m1 running 1@m2 running]")
		f.equal(f.store.View().Job("default", "db").GetStable(), "true")
	})
}

func TestQuarantine(t *testing.T) {
	inBubble(t, func(f *fixture) {
		c := f.deployed()
		f.enroll("spare", 8, "")
		c.work()
		f.contains(f.do("m1", "retry"), "not quarantined")
		f.must(f.do("m1", "reinstall"))
		f.equal(c.order("m1").GetMachine().GetOperation().GetGrace().AsDuration(), "2m0s")
		c.fail("m1", "DHCP")
		f.sleep(time.Hour)
		f.equal(c.work(), "")
		m := f.machine("m1")
		f.contains(f.store.View().Alloc(m.GetAllocId()).GetStatusReason(), "DHCP failed: no answer")
		f.equal([]int{len(m.GetQuarantine().GetConsole()), len(m.Public().GetQuarantine().GetConsole())}, "[32768 0]")
		f.must(f.do("m1", "retry"))
		f.equal(c.work(), "m1 deploy m1-root")

		f.stopJob("db", false)
		c.fail("m1", "power off")
		f.equal(f.allocs("db"), "[]")
		f.must(f.Delete(f.t.Context(), m.GetId(), false))
		f.equal(f.store.View().Node(m.GetId()), "<nil>")
	})
}

func TestStatefulInstanceWaitsForPowerOff(t *testing.T) {
	inBubble(t, func(f *fixture) {
		c := f.deployed()
		f.submit(f.job("db", "stateful {}", debian))
		f.stopJob("db", false)
		c.fail("m1", "power off")
		f.equal(f.allocs("db"), "[0@m1 running]")
		f.contains(f.Delete(f.t.Context(), f.machine("m1").GetId(), false), "in use")
		f.must(f.Delete(f.t.Context(), f.machine("m1").GetId(), true))
		f.equal(f.allocs("db"), "[]")
	})
}

func TestRescueInspectAndMaintenance(t *testing.T) {
	inBubble(t, func(f *fixture) {
		c := f.deployed()
		f.must(f.do("m1", "rescue"))
		f.contains(CheckPower(f.machine("m1"), "off"), "busy")
		f.equal(c.work(), "m1 rescue")
		f.must(f.do("m1", "unrescue"))
		f.equal(c.order("m1").GetMachine().GetOperation().GetRestart(), "true")
		f.equal(c.work(), "m1 boot")
		f.must(f.do("m1", "inspect"))
		suspended := c.order("m1")
		f.must(f.do("m1", "maintenance"))
		f.contains(c.send(suspended, &berthv1.ReportMachineRequest{}), "cancelled")
		f.equal(c.work(), "")
		f.must(f.do("m1", "resume"))
		f.equal(c.work(), "m1 inspect, m1 boot")
		f.equal(f.allocs("db"), "[0@m1 running]")
	})
}

func TestAddedDiskIsNotHandedOn(t *testing.T) {
	inBubble(t, func(f *fixture) {
		c := f.deployed()
		f.hardware["m1"].Disks = append(f.hardware["m1"].Disks, &berthv1.MachineDisk{Serial: "added", SizeBytes: 1 << 40})
		f.content["added"] = "db"
		f.stopJob("db", false)
		c.work()
		f.must(f.do("m1", "clean"))
		f.equal(c.work(), "m1 clean m1-data m1-root")
		f.equal(f.machine("m1").GetPhase(), "retained")
	})
}

func TestRestoredSnapshotWipesNothing(t *testing.T) {
	inBubble(t, func(f *fixture) {
		c := f.deployed()
		f.enroll("deploying", 8, "")
		f.enroll("free", 16, "")
		c.work()
		f.submit(f.job("web", "", debian))
		snapshot := f.snapshot()
		f.submit(f.job("late", "", debian))
		f.equal(c.work(), "deploying deploy deploying-root, free deploy free-root")

		f.restore(snapshot)
		f.submit(f.job("new", "", debian))
		f.submit(f.job("db", "", "image = \"ubuntu\"\n"+smallest))
		f.equal(c.work(), "m1 power_off")
		for _, name := range []string{"deploying", "free", "m1"} {
			f.equal(f.machine(name).GetQuarantine().GetStage(), stageRestore)
		}
		f.must(f.do("free", "retry"))
		f.must(f.do("m1", "retry"))
		f.equal(c.work(), "free inspect, m1 deploy m1-root")
		f.equal([]any{f.machine("free").GetPhase(), f.content["free-root"]}, "[retained late]")
	})
}

func TestOrderIsResolvedForTheMachine(t *testing.T) {
	const network = `join {}
		network {
		  interface "boot" {}
		  interface "b" { switch = "tor-*" }
		  bond "bond0" { interfaces = ["boot", "b"] }
		  vlan "v7" {
		    link = "bond0"
		    id   = 7
		    ip { addresses = ["${meta.ip}/24"] }
		  }
		}`
	inBubble(t, func(f *fixture) {
		c := f.conductor("c1", "")
		f.enroll("m1", 8, "")
		c.work()
		for config, want := range map[string]string{
			strings.Replace(network, "meta.ip", "meta.none", 1): "${meta.none} is not defined",
			strings.Replace(network, "tor-*", "spine", 1):       `interface "b" matches 0`,
		} {
			f.submit(f.job("db", "", debian+config))
			f.contains(f.machine("m1").GetQuarantine().GetProblem().GetReason(), want)
		}
		f.submit(f.job("db", "", debian+network))
		o := c.order("m1")
		n := o.GetConfig().GetNetwork()
		f.equal([]any{o.GetPassword(), o.GetMachine().GetCredential(), o.GetImage().GetName(), o.GetConfig().GetCloudInit().GetHostname(),
			n.GetInterfaces()[0].GetMac(), n.GetInterfaces()[1].GetMac(), n.GetVlans()[0].GetIp().GetAddresses()},
			"[hunter2 <nil> debian m1 02:00:00:00:00:01 02:00:00:00:01:01 [10.0.0.1/24]]")
		q := &berthv1.IssueMachineTokenRequest{NodeId: c.node, MachineId: o.GetMachine().GetId(), Epoch: o.GetMachine().GetEpoch(), OperationId: o.GetMachine().GetOperation().GetId()}
		f.must(errorOf(f.IssueToken(f.t.Context(), q)))
		c.work()
		f.contains(errorOf(f.IssueToken(f.t.Context(), q)), "not being deployed")
	})
}

func TestInvalidEnrollment(t *testing.T) {
	inBubble(t, func(f *fixture) {
		f.enroll("m1", 8, "")
		for want, edit := range map[string]func(*berthv1.EnrollMachineRequest){
			`invalid name "a b"`:        func(q *berthv1.EnrollMachineRequest) { q.Name = "a b" },
			"m1 already exists":         func(q *berthv1.EnrollMachineRequest) { q.Name = "m1" },
			"not a URL":                 func(q *berthv1.EnrollMachineRequest) { q.Spec.Bmc = "10.0.0.1" },
			"contains credentials":      func(q *berthv1.EnrollMachineRequest) { q.Spec.Bmc = "ipmi://admin:hunter2@b.invalid" },
			"bmc-m1.invalid already":    func(q *berthv1.EnrollMachineRequest) { q.Spec.Bmc = "IPMI://BMC-m1.invalid:623/" },
			"02:00:00:00:00:01 already": func(q *berthv1.EnrollMachineRequest) { q.Spec.BootMac = "02-00-00-00-00-01" },
			"invalid boot MAC":          func(q *berthv1.EnrollMachineRequest) { q.Spec.BootMac = "ff:ff:ff:ff:ff:ff" },
			"invalid meta entry":        func(q *berthv1.EnrollMachineRequest) { q.Spec.Meta = map[string]string{"a": "b\nc"} },
			"not sent to a new BMC":     func(q *berthv1.EnrollMachineRequest) { q.Name, q.Update = "m1", true },
		} {
			q := &berthv1.EnrollMachineRequest{Name: "m2", Spec: &berthv1.MachineSpec{Bmc: "redfish://b.invalid", BootMac: "02:00:00:00:00:02"}}
			edit(q)
			err := errorOf(f.Enroll(f.t.Context(), q))
			f.contains(err, want)
			f.equal([]any{strings.Contains(err.Error(), "hunter2"), f.machine("m2")}, "[false <nil>]")
		}
	})
}

func FuzzCanonicalBMC(f *testing.F) {
	for _, seed := range []string{"ipmi://[fe80::1%25eth0]:623", "redfish://b:443/redfish/v1/Systems/1/", "redfish+http://u:p@b", "ipmi://b:"} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, address string) {
		if canonical, why := canonicalBMC(address); why == "" {
			if again, why := canonicalBMC(canonical); again != canonical {
				t.Errorf("%q became %q, then %q (%s)", address, canonical, again, why)
			}
		}
	})
}
