package qemu

import (
	"errors"
	"net"
	"os"
	"path/filepath"
	"strconv"

	"github.com/vishvananda/netlink"

	"github.com/berthd/berth/problem"
)

// setVFMACs gives the VFs among functions the MAC addresses of their nic blocks. QEMU cannot do
// that for a passed-through function. The agent restores the address when it releases the VF.
func setVFMACs(functions []bound, macs map[string]string) error {
	for _, f := range functions {
		if mac := macs[f.Address]; mac != "" {
			if err := setVFMAC(f.Address, mac); err != nil {
				return problem.New(problem.Unavailable, "config.nic", "setting the MAC address of VF %s: %w", f.Address, err)
			}
		}
	}
	return nil
}

func setVFMAC(vf, text string) error {
	mac, err := net.ParseMAC(text)
	if err != nil {
		return err
	}
	pf, index := filepath.Join(sysPCI, "devices", vf, "physfn"), 0
	for ; ; index++ {
		target, err := os.Readlink(pf + "/virtfn" + strconv.Itoa(index))
		if err != nil {
			return err
		}
		if filepath.Base(target) == vf {
			break
		}
	}
	interfaces, _ := os.ReadDir(pf + "/net")
	for _, entry := range interfaces {
		link, err := netlink.LinkByName(entry.Name())
		switch {
		case err != nil || len(link.Attrs().Vfs) == 0: // a representor port
		case link.Attrs().EncapType != "ether": // InfiniBand has no MAC addresses
			return nil
		default:
			return netlink.LinkSetVfHardwareAddr(link, index, mac)
		}
	}
	return errors.New("its PF has no network interface")
}
