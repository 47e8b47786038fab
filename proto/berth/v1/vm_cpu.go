package berthv1

import (
	"fmt"
	"slices"
	"strings"
)

// Has reports whether the CPU has a feature.
func (x *VMCPU) Has(feature string) bool {
	_, found := slices.BinarySearch(x.GetFeatures(), feature)
	return found
}

// CanNest reports whether a guest with the CPU can run VMs.
func (x *VMCPU) CanNest() bool { return x.Has("vmx") || x.Has("svm") }

// Beyond returns the features of x that other lacks.
func (x *VMCPU) Beyond(other *VMCPU) []string {
	return slices.DeleteFunc(slices.Clone(x.GetFeatures()), other.Has)
}

// Common returns what x has in common with a CPU of the same vendor.
func (x *VMCPU) Common(other *VMCPU) *VMCPU {
	return &VMCPU{
		Vendor: x.GetVendor(), AddressBits: min(x.GetAddressBits(), other.GetAddressBits()),
		Features: slices.DeleteFunc(slices.Clone(x.GetFeatures()), func(f string) bool { return !other.Has(f) }),
	}
}

// maxNamedFeatures limits the features that Refuses lists.
const maxNamedFeatures = 12

// Refuses returns why a running guest cannot continue on this CPU, as the predicate of a sentence, or "".
func (x *VMCPU) Refuses(guest *VMCPU) string {
	switch lost := guest.Beyond(x); {
	case x.GetVendor() != guest.GetVendor():
		return fmt.Sprintf("has a CPU from %s, and the guest one from %s", x.GetVendor(), guest.GetVendor())
	case len(lost) > maxNamedFeatures:
		return fmt.Sprintf("lacks CPU features that the guest has: %s and %d more", strings.Join(lost[:maxNamedFeatures], ", "), len(lost)-maxNamedFeatures)
	case len(lost) > 0:
		return "lacks CPU features that the guest has: " + strings.Join(lost, ", ")
	case x.GetAddressBits() < guest.GetAddressBits():
		return fmt.Sprintf("has %d physical address bits, and the guest %d", x.GetAddressBits(), guest.GetAddressBits())
	}
	return ""
}

// Accel returns the accelerator that VMHost.cpu describes.
func (x *VMHost) Accel() string {
	if x.GetKvmProblem() != "" {
		return AccelTCG
	}
	return AccelKVM
}

// NeedsNestingHost reports whether a VM asks for nested virtualization, which its host must then provide.
func (x *Task) NeedsNestingHost() bool {
	return x.GetConfig().GetFields()["cpu"].GetStructValue().GetFields()["nested"].GetBoolValue() && text(x.GetConfig(), "accel") != AccelTCG
}
