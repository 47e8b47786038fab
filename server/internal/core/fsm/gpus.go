package fsm

import (
	"slices"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// gpuLevel is the feature level from which quotas count MIG instances as GPUs, and namespaces have IMEX channels.
const gpuLevel = 5

// withGPUFractions returns a node whose MIG instances each have their fraction of the GPU. The instances of one
// GPU divide it by memory, so that a quota of one GPU covers all of them and no more.
func (a *applier) withGPUFractions(node *berthv1.Node) *berthv1.Node {
	isMIG := func(d *berthv1.Device) bool { return d.GetKind() == "mig" }
	if a.FeatureLevel() < gpuLevel || !slices.ContainsFunc(node.GetHardware().GetDevices(), isMIG) {
		return node
	}
	return cloneWith(node, func(n *berthv1.Node) {
		devices, memory := n.GetHardware().GetDevices(), map[string]uint64{}
		for _, d := range devices {
			if isMIG(d) {
				memory[d.GetAttributes()["parent"]] += max(1, d.GetMemoryMib())
			}
		}
		for _, d := range devices {
			if isMIG(d) {
				d.GpuMilli = uint32(max(1, 1000*max(1, d.GetMemoryMib())/memory[d.GetAttributes()["parent"]]))
			}
		}
	})
}

// assignIMEXChannel assigns the lowest unused channel to the namespace of a job with GPUs. Channel 0,
// which all namespaces shared before gpuLevel, stays with the default namespace.
func (a *applier) assignIMEXChannel(job *berthv1.Job) {
	if a.FeatureLevel() < gpuLevel || !requestsGPUs(job) {
		return
	}
	ns := a.Namespace(job.GetNamespace())
	if ns == nil || ns.ImexChannel != nil {
		return
	}
	taken := map[uint32]bool{0: ns.GetName() != DefaultNamespace}
	for other := range a.Namespaces() {
		if other.ImexChannel != nil {
			taken[other.GetImexChannel()] = true
		}
	}
	var channel uint32
	for taken[channel] {
		channel++
	}
	a.putNamespace(cloneWith(ns, func(n *berthv1.Namespace) { n.ImexChannel = &channel }))
}

func requestsGPUs(job *berthv1.Job) bool {
	for _, g := range job.GetGroups() {
		for _, t := range g.GetTasks() {
			if slices.ContainsFunc(t.GetResources().GetDevices(), func(d *berthv1.DeviceAsk) bool { return d.GetKind() == "gpu" || d.GetKind() == "mig" }) {
				return true
			}
		}
	}
	return false
}

// adoptGPUs completes the nodes and namespaces that were stored before gpuLevel.
func (a *applier) adoptGPUs() {
	for _, stored := range slices.Collect(a.Nodes("")) {
		node := a.withGPUFractions(stored)
		if node == stored {
			continue
		}
		if hardware, err := a.grants.hardware.Of(node); err == nil { // the inventory was valid when it was stored
			node.ModifyRevision = a.Revision()
			a.PutNode(node)
			a.grants.setHardware(node.GetId(), hardware, a.AllocRowsByNode(node.GetId()))
			a.grants.setOffer(node)
		}
	}
	for _, job := range slices.Collect(a.Jobs("", "")) {
		a.assignIMEXChannel(job)
	}
}
