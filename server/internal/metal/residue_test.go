package metal

import (
	"testing"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

func TestDisksAreErasedBetweenNamespaces(t *testing.T) {
	const erase = "m1 clean m1-data m1-root, "
	for _, c := range []struct{ method, namespace, first, then string }{
		{method: "", namespace: "other", first: "secure_erase"},
		{method: "metadata", namespace: "default", first: "metadata"},
		{method: "metadata", namespace: "other", first: "metadata", then: erase},
		{method: "discard", namespace: "other", first: "discard", then: erase},
	} {
		inBubble(t, func(f *fixture) {
			f.apply(&berthv1.LogEntry{Fact: &berthv1.LogEntry_FeatureLevelRaised{FeatureLevelRaised: &berthv1.FeatureLevelRaised{Level: residueLevel}}})
			f.apply(&berthv1.LogEntry{Fact: &berthv1.LogEntry_NamespaceSet{NamespaceSet: &berthv1.Namespace{Name: "other"}}})
			conductor := f.deployed()
			f.stopJob("db", false)
			f.equal(conductor.work(), "m1 power_off")
			f.must(f.operate("m1", &berthv1.OperateMachineRequest{Action: "clean", Method: c.method}))
			f.equal(f.machine("m1").GetOperation().GetDisks()[0].GetAction(), c.first)
			f.equal(conductor.work(), "m1 clean m1-data m1-root")

			next := f.job("web", "", debian)
			next.Namespace = c.namespace
			evaluation := evaluationOf("web")
			evaluation.Namespace = c.namespace
			f.apply(&berthv1.LogEntry{Fact: &berthv1.LogEntry_JobRegistered{JobRegistered: &berthv1.JobRegistered{Job: next, Evaluation: evaluation}}})
			if f.sleep(0); c.then != "" {
				f.equal(f.machine("m1").GetOperation().GetDisks()[0].GetAction(), "secure_erase")
				if f.operate("m1", &berthv1.OperateMachineRequest{Action: "reinstall"}) == nil {
					t.Error("a reinstallation skips the erasure")
				}
			}
			f.equal(conductor.work(), c.then+"m1 deploy m1-root")
		})
	}
}

func TestDisksWithAnUnknownPastAreErased(t *testing.T) {
	for method, want := range map[string]string{
		"metadata":  "m1 clean m1-data m1-root, m1 deploy m1-root",
		secureErase: "m1 deploy m1-root",
		"":          "m1 boot", // not cleaned, so its job gets it back with the data
	} {
		inBubble(t, func(f *fixture) {
			conductor := f.deployed()
			f.stopJob("db", false)
			f.equal(conductor.work(), "m1 power_off")
			if method != "" {
				f.must(f.operate("m1", &berthv1.OperateMachineRequest{Action: "clean", Method: method}))
				f.equal(conductor.work(), "m1 clean m1-data m1-root")
			}
			f.apply(&berthv1.LogEntry{Fact: &berthv1.LogEntry_FeatureLevelRaised{FeatureLevelRaised: &berthv1.FeatureLevelRaised{Level: residueLevel}}})
			f.submit(f.job("db", "", debian))
			f.equal(conductor.work(), want)
		})
	}
}
