package network

import (
	"errors"
	"net"
	"os"
	"path/filepath"
	"strconv"

	"github.com/vishvananda/netlink"
)

// SetVFMAC sets the MAC address of the virtual function at a PCI address, through its PF.
func SetVFMAC(vf, text string) error {
	mac, err := net.ParseMAC(text)
	if err != nil {
		return err
	}
	pf, index := filepath.Join("/sys/bus/pci/devices", vf, "physfn"), 0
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
	return errors.New("the physical function has no network interface")
}
