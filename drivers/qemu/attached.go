package qemu

import (
	"errors"
	"slices"

	"github.com/vishvananda/netlink"

	"github.com/berthd/berth/drivers/qemu/machine"
	"github.com/berthd/berth/problem"
)

// An update also changes the VM's host resources: taps, and PCI functions bound to vfio-pci. New
// resources are recorded and then created before QEMU uses them. Unused ones are released last.

// network creates new taps and updates the existing ones.
func (u *updating) network() error {
	had := tapsOf(u.spec, u.r.Config, u.want)
	for _, tap := range tapsOf(u.spec, u.config, u.want) {
		there := u.r.Machine.Part(machine.NicID(tap.nic)) != nil
		if there && slices.ContainsFunc(had, tap.same) {
			continue
		}
		u.r.Taps = append(without(u.r.Taps, tap.names()), tap.names()...)
		if err := u.t.dir.write(recordFile, u.r); err != nil {
			return err
		}
		if there {
			if err := tap.change(); err != nil {
				return err
			}
			continue
		}
		// A crashed agent may have left the tap half-configured.
		if err := errors.Join(removeTaps(tap.names()), tap.make()); err != nil {
			return err
		}
	}
	return nil
}

func (t *tap) same(o tap) bool {
	return t.nic == o.nic && t.bridge == o.bridge && t.rateMbit == o.rateMbit
}

// devices binds newly granted PCI functions to vfio-pci.
func (u *updating) devices() error {
	var more []string
	for _, address := range u.want.Passthrough {
		if !slices.ContainsFunc(u.r.Bound, func(b bound) bool { return b.Address == address }) {
			more = append(more, address)
		}
	}
	plan, err := planBinding(more)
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
	return bind(plan, u.t.d.cfg.User)
}

// free releases the host resources that the VM no longer uses.
func (u *updating) free() error {
	var used []string
	for _, tap := range tapsOf(u.spec, u.r.Config, u.want) {
		used = append(used, tap.names()...)
	}
	unused := without(u.r.Taps, used)
	if err := removeTaps(unused); err != nil {
		return unavailable("removing unused network interfaces", err)
	}
	u.r.Taps = without(u.r.Taps, unused)
	var kept, gone []bound
	for _, b := range u.r.Bound {
		if slices.Contains(u.want.Passthrough, b.Address) || u.r.Machine.Has(b.Address) {
			kept = append(kept, b)
		} else {
			gone = append(gone, b)
		}
	}
	if err := unbind(gone, u.t.d.cfg.User); err != nil {
		return unavailable("releasing unused devices", err)
	}
	if len(unused)+len(gone) == 0 {
		return nil
	}
	u.r.Bound = kept
	return u.t.dir.write(recordFile, u.r)
}

func without(names, others []string) []string {
	return slices.DeleteFunc(slices.Clone(names), func(n string) bool { return slices.Contains(others, n) })
}

// Update moves a tap that QEMU has open to its bridge and applies its rate limit.
func (t *tap) change() error {
	link, err := netlink.LinkByName(t.name)
	if err != nil {
		return problem.New(problem.Unavailable, t.field, "interface %s no longer exists on the node: %w", t.name, err)
	}
	bridge, err := t.onBridge()
	if err != nil {
		return err
	}
	if link.Attrs().MasterIndex != bridge.Attrs().Index {
		if err := attachTap(link, bridge); err != nil {
			return problem.New(problem.Unavailable, t.field, "attaching interface %s to bridge %s: %w", t.name, t.bridge, err)
		}
	}
	if err := errors.Join(t.unbound(link), t.bound(link)); err != nil {
		return problem.New(problem.Unavailable, t.field, "limiting the rate of interface %s: %w", t.name, err)
	}
	return nil
}

// removeRateLimit removes any rate limit in both directions.
func (t *tap) unbound(link netlink.Link) error {
	all, err := netlink.QdiscList(link)
	if err != nil {
		return err
	}
	var errs []error
	for _, q := range all {
		if q.Type() == "tbf" || q.Type() == "ingress" {
			errs = append(errs, netlink.QdiscDel(q))
		}
	}
	return errors.Join(append(errs, removeTaps([]string{t.beside()}))...)
}
