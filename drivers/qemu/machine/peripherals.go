package machine

import (
	"fmt"

	"github.com/berthd/berth/drivers/cloudinit"
	"github.com/berthd/berth/internal/lib/distro"
)

// channels emits the serial console, the QMP sockets and the guest agent's channel.
func (b *builder) channels() error {
	b.chardev(SerialID, ConsoleSocket, "logfile="+ConsoleLog, "logappend=on")
	b.raw("serial", "chardev:"+SerialID)
	for i, path := range []string{QMPSocket, SpareQMPSocket} {
		id := fmt.Sprintf("qmp%d", i)
		b.chardev(id, path)
		b.flag("mon", "chardev="+id, "mode=control")
	}
	agent, ready := defaultTrue(b.in.Config.GuestAgent), b.in.Config.GetReady() == "phone-home"
	if !agent && !ready {
		return nil
	}
	if agent {
		b.chardev(AgentID, AgentSocket)
	}
	if err := b.integratedDevice(props{{"driver", b.board.virtio("serial")}, {"id", "channels"}}); err != nil {
		return err
	}
	if agent {
		b.guestPort(AgentID, "org.qemu.guest_agent.0")
	}
	if ready {
		b.flag("chardev", "file", "id="+readyID, "path="+ReadyLog, "append=on")
		b.guestPort(readyID, cloudinit.ReadyPort)
	}
	return nil
}

// readyID is the ID of the chardev for ReadyLog.
const readyID = "ready"

// guestPort emits a virtio-serial port for a chardev.
func (b *builder) guestPort(chardev, name string) {
	b.device(props{{"driver", "virtserialport"}, {"id", chardev}, {"bus", "channels.0"}, {"chardev", chardev}, {"name", name}})
}

// chardev emits a Unix socket on which QEMU listens.
func (b *builder) chardev(id, path string, more ...string) {
	b.flag("chardev", append([]string{"socket", "id=" + id, "path=" + path, "server=on", "wait=off"}, more...)...)
}

// defaultTrue returns the value of an optional bool that defaults to true.
func defaultTrue(v *bool) bool { return v == nil || *v }

// display emits the display and its VNC socket.
func (b *builder) display() error {
	kind := b.in.Config.GetDisplay()
	if kind == "" {
		kind = "virtio"
		if b.board.microvm() {
			kind = "none"
		} else if b.windows() {
			kind = "std"
		}
	}
	b.raw("display", "none")
	if kind == "none" {
		return nil
	}
	if b.board.microvm() {
		return invalid("display", "machine type %s has no display", b.board.kind).WithRemedy(`use "none"`)
	}
	model := map[string]string{"virtio": "virtio-vga", "std": "VGA"}[kind]
	if b.board.arch == "arm64" {
		model = map[string]string{"virtio": "virtio-gpu-pci", "std": "bochs-display"}[kind]
	}
	b.flag("vnc", "unix:"+VNCSocket)
	if b.windows() && b.board.arch == "arm64" && kind == "std" {
		b.device(props{{"driver", "ramfb"}, {"id", "display"}}) // Windows on Arm cannot use a frame buffer in a PCI BAR
	} else if err := b.integratedDevice(props{{"driver", model}, {"id", "display"}}); err != nil {
		return err
	}
	// A tablet reports absolute positions, so its pointer follows the viewer's.
	if err := b.integratedDevice(props{{"driver", "qemu-xhci"}, {"id", "usb"}}); err != nil {
		return err
	}
	b.device(props{{"driver", "usb-tablet"}, {"id", "tablet"}, {"bus", "usb.0"}})
	if b.board.arch == "arm64" {
		b.device(props{{"driver", "usb-kbd"}, {"id", "keyboard"}, {"bus", "usb.0"}})
	}
	return nil
}

// panicAndWatchdog emits the pvpanic and watchdog devices. QEMU itself handles the action "none"
// and a watchdog reset. For any other action, the VM pauses and the caller applies the action.
func (b *builder) panicAndWatchdog() error {
	panicAction, watchdogAction := "pause", "pause"
	if b.in.Config.GetOnPanic() == "none" {
		panicAction = "none"
	}
	watchdog := b.in.Config.GetWatchdog()
	if watchdog == "reset" || watchdog == "none" {
		watchdogAction = watchdog
	}
	b.flag("action", "reboot=reset", "shutdown=pause", "panic="+panicAction, "watchdog="+watchdogAction)
	if watchdog != "" {
		if b.board.microvm() {
			return invalid("watchdog", "machine type %s has no watchdog", b.board.kind)
		}
		if err := b.integratedDevice(props{{"driver", "i6300esb"}, {"id", "watchdog"}}); err != nil {
			return err
		}
	}
	switch p := (props{{"driver", b.board.panic}, {"id", "panic"}}); b.board.panic {
	case "":
	case "pvpanic":
		b.device(p) // on the ISA bus
	default:
		return b.integratedDevice(p)
	}
	return nil
}

// extras emits the RNG, the balloon and the TPM.
func (b *builder) extras() error {
	if defaultTrue(b.in.Config.Rng) {
		b.object(props{{"qom-type", "rng-random"}, {"id", "random"}, {"filename", "/dev/urandom"}})
		if err := b.integratedDevice(props{{"driver", b.board.virtio("rng")}, {"id", "rng"}, {"rng", "random"}}); err != nil {
			return err
		}
	}
	if b.in.Config.GetBalloon() {
		p := props{
			{"driver", b.board.virtio("balloon")}, {"id", "balloon"},
			{"free-page-reporting", true},
		}
		b.out.Balloon = true
		if err := b.integratedDevice(p); err != nil {
			return err
		}
	}
	return b.tpm()
}

func (b *builder) tpm() error {
	if !b.in.Config.GetTpm() {
		return nil
	}
	if b.board.microvm() {
		return invalid("tpm", "machine type %s has no TPM", b.board.kind)
	}
	if !b.in.Host.TPM {
		return invalid("tpm", "swtpm is not installed on the node").WithRemedy("%s, or constrain the job to nodes that have it", distro.Remedy(distro.SWTPM))
	}
	b.flag("chardev", "socket", "id=tpm", "path="+TPMSocket)
	b.flag("tpmdev", "emulator", "id=tpm", "chardev=tpm")
	model := "tpm-crb"
	if b.board.arch == "arm64" {
		model = "tpm-tis-device"
	}
	b.device(props{{"driver", model}, {"tpmdev", "tpm"}})
	return nil
}
