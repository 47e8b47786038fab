package qemu

import (
	"errors"
	"slices"

	"github.com/berthd/berth/drivers/qemu/internal/network"
	"github.com/berthd/berth/drivers/qemu/machine"
)

// An update also changes the VM's host resources: taps, and PCI functions bound to vfio-pci. New
// resources are recorded and then created before QEMU uses them. Unused ones are released last.

// updateTaps creates new taps and updates the existing ones.
func (u *updater) updateTaps() error {
	previous := network.Taps(u.spec, u.r.Config, u.want)
	for _, tap := range network.Taps(u.spec, u.config, u.want) {
		plugged := u.r.Machine.Part(machine.NicID(tap.NIC)) != nil
		if plugged && slices.ContainsFunc(previous, tap.Same) {
			continue
		}
		u.r.Taps = append(without(u.r.Taps, tap.Links()), tap.Links()...)
		if err := u.t.dir.write(recordFile, u.r); err != nil {
			return err
		}
		if plugged {
			if err := tap.Update(); err != nil {
				return err
			}
			continue
		}
		// A crashed agent may have left the tap half-configured.
		if err := errors.Join(network.RemoveLinks(tap.Links()), tap.Create()); err != nil {
			return err
		}
	}
	return nil
}

// bindDevices binds newly granted PCI functions to vfio-pci.
func (u *updater) bindDevices() error {
	var added []string
	for _, address := range u.want.Passthrough {
		if !slices.ContainsFunc(u.r.Bound, func(b binding) bool { return b.Address == address }) {
			added = append(added, address)
		}
	}
	plan, err := planBinding(added)
	if err != nil || len(plan) == 0 {
		return err
	}
	if err := setVFMACs(plan, u.want.VFMACs); err != nil {
		return err
	}
	u.r.Bound = append(u.r.Bound, plan...)
	if err := u.t.dir.write(recordFile, u.r); err != nil {
		return err
	}
	return bind(plan, userOf(u.r))
}

// releaseUnused releases the host resources that the VM no longer uses.
func (u *updater) releaseUnused() error {
	var used []string
	for _, tap := range network.Taps(u.spec, u.r.Config, u.want) {
		used = append(used, tap.Links()...)
	}
	unused := without(u.r.Taps, used)
	if err := network.RemoveLinks(unused); err != nil {
		return unavailable("removing unused network interfaces", err)
	}
	u.r.Taps = without(u.r.Taps, unused)
	var kept, removed []binding
	for _, b := range u.r.Bound {
		if slices.Contains(u.want.Passthrough, b.Address) || u.r.Machine.Has(b.Address) {
			kept = append(kept, b)
		} else {
			removed = append(removed, b)
		}
	}
	if err := unbind(removed); err != nil {
		return unavailable("releasing unused devices", err)
	}
	if len(unused)+len(removed) == 0 {
		return nil
	}
	u.r.Bound = kept
	return u.t.dir.write(recordFile, u.r)
}

func without(names, others []string) []string {
	return slices.DeleteFunc(slices.Clone(names), func(n string) bool { return slices.Contains(others, n) })
}
