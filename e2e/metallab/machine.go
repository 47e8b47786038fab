package main

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"syscall"
)

type disk struct {
	serial string
	// size is in MiB, and writeRate in MiB/s (0: unlimited).
	size, writeRate int64
}

// machine is an emulated server that runs a QEMU process while it is powered on. It implements
// bmcsim.Machine.
type machine struct {
	dir, arch      string
	uefi           bool
	number, memory int
	disks          []disk
	log            *os.File

	mu     sync.Mutex
	qemu   *exec.Cmd
	exited chan struct{}
	input  io.Writer
	// sol receives the serial output for serial-over-LAN.
	sol io.Writer
}

func (m *machine) addDisk(spec string) (err error) {
	fields := append(strings.Split(spec, ":"), "", "")
	d := disk{serial: fields[0]}
	if d.size, err = strconv.ParseInt(fields[1], 10, 32); err == nil {
		d.writeRate, err = strconv.ParseInt(cmp.Or(fields[2], "0"), 10, 32)
	}
	m.disks = append(m.disks, d)
	return err
}

func (m *machine) path(name string) string { return filepath.Join(m.dir, name) }

func (m *machine) tap() string { return fmt.Sprintf("machine%d", m.number) }

// create creates the machine's files and its switch port. An existing disk keeps its data.
func (m *machine) create() (err error) {
	if err := os.MkdirAll(m.dir, 0o755); err != nil {
		return err
	}
	for _, d := range m.disks {
		f, err := os.OpenFile(m.path(d.serial), os.O_CREATE|os.O_WRONLY, 0o644)
		if err != nil {
			return err
		}
		if err := errors.Join(f.Truncate(d.size<<20), f.Close()); err != nil {
			return err
		}
	}
	if m.log, err = os.Create(m.path("console")); err != nil {
		return err
	}
	return ip("tuntap add "+m.tap()+" mode tap", "link set "+m.tap()+" up master "+bridge)
}

func (m *machine) destroy() {
	_ = errors.Join(m.PowerOff(false), ip("link delete "+m.tap()), m.log.Close())
}

// ready publishes the BMC's address.
func (m *machine) ready(bmc string) error {
	if err := os.WriteFile(m.path("bmc.new"), []byte(bmc+"\n"), 0o644); err != nil {
		return err
	}
	return os.Rename(m.path("bmc.new"), m.path("bmc"))
}

// command returns QEMU's command line. Like many servers, the machine tries the network first
// unless its BMC selects the disk.
func (m *machine) command(device string) []string {
	line := "qemu-system-x86_64 -M q35,graphics=off -cpu qemu64"
	switch {
	case m.arch == "arm64":
		line = "qemu-system-aarch64 -M virt -cpu cortex-a57 -drive if=pflash,format=raw,readonly=on,file=/usr/share/AAVMF/AAVMF_CODE.fd" +
			" -drive if=pflash,format=raw,snapshot=on,file=/usr/share/AAVMF/AAVMF_VARS.fd"
	case m.uefi:
		line += " -drive if=pflash,format=raw,readonly=on,file=/usr/share/OVMF/OVMF_CODE_4M.fd" +
			" -drive if=pflash,format=raw,snapshot=on,file=/usr/share/OVMF/OVMF_VARS_4M.fd"
	}
	line += fmt.Sprintf(" -accel tcg -m %d -nodefaults -display none -serial stdio -monitor unix:monitor,server=on,wait=off -boot menu=on,splash-time=0"+
		" -uuid 00000000-0000-4000-8000-%012d -smbios type=1,serial=LAB%[2]d -device virtio-rng-pci -netdev tap,id=net,ifname=%s,script=no,downscript=no"+
		" -device virtio-net-pci,netdev=net,mac=52:54:00:77:00:%02[2]d,bootindex=2", m.memory, m.number, m.tap())
	if m.uefi || m.arch == "arm64" {
		line += ",romfile=" // use the firmware's own PXE client
	}
	if device == "cd" {
		line += " -drive if=none,id=cd,file=" + mediaFile + ",format=raw,readonly=on -device ide-cd,drive=cd,bootindex=0"
	}
	for i, d := range m.disks {
		line += fmt.Sprintf(" -drive if=none,id=%s,file=%[1]s,format=raw,cache=unsafe,discard=unmap,throttling.bps-write=%d -device virtio-blk-pci,drive=%[1]s,serial=%[1]s",
			d.serial, d.writeRate<<20)
		if i == 0 && device == "disk" {
			line += ",bootindex=1"
		} else if i == 0 {
			line += ",bootindex=3"
		}
	}
	return strings.Fields(line)
}

func (m *machine) Powered() bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.qemu != nil
}

func (m *machine) PowerOn(device string) (err error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.qemu != nil {
		return nil
	}
	fmt.Fprintf(m.log, "\n[metallab: power on, boot device %s]\n", cmp.Or(device, "default"))
	line := m.command(device)
	qemu, exited := exec.Command(line[0], line[1:]...), make(chan struct{})
	qemu.Dir, qemu.Stdout, qemu.Stderr = m.dir, screen{m}, m.log
	qemu.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	if m.input, err = qemu.StdinPipe(); err != nil {
		return err
	}
	if err := qemu.Start(); err != nil {
		return err
	}
	m.qemu, m.exited = qemu, exited
	go func() { // PowerOff waits for this goroutine
		fmt.Fprintf(m.log, "\n[metallab: power off: %v]\n", qemu.Wait())
		m.mu.Lock()
		defer m.mu.Unlock()
		m.qemu = nil
		close(exited)
	}()
	return nil
}

func (m *machine) PowerOff(graceful bool) error {
	m.mu.Lock()
	qemu, exited := m.qemu, m.exited
	m.mu.Unlock()
	if qemu == nil {
		return nil
	}
	if graceful {
		monitor, err := net.Dial("unix", m.path("monitor"))
		if err != nil {
			return err
		}
		defer monitor.Close()
		_, err = io.WriteString(monitor, "system_powerdown\n")
		_ = monitor.(*net.UnixConn).CloseWrite()
		_, _ = io.Copy(io.Discard, monitor) // QEMU hangs up after it has read the command
		return err
	}
	_ = qemu.Process.Kill()
	<-exited
	return nil
}

// attach connects the serial port's output to a BMC.
func (m *machine) attach(sol io.Writer) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.sol = sol
}

// screen and keyboard are the two directions of the serial port. Neither ever fails.
type (
	screen   struct{ *machine }
	keyboard struct{ *machine }
)

func (s screen) Write(p []byte) (int, error) {
	_, _ = s.log.Write(p)
	return s.forward(&s.sol, p)
}

func (k keyboard) Write(p []byte) (int, error) { return k.forward(&k.input, p) }

func (m *machine) forward(to *io.Writer, p []byte) (int, error) {
	m.mu.Lock()
	w := *to
	m.mu.Unlock()
	if w != nil {
		_, _ = w.Write(p)
	}
	return len(p), nil
}
