package qemu

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/berthd/berth/drivers/qemu/internal/network"
	"github.com/berthd/berth/drivers/qemu/machine"
	"github.com/berthd/berth/drivers/qemu/qmp"
)

// A running QEMU has dropped its privileges (user.go). The driver therefore opens files
// for it and passes the descriptors.

// passFile passes an open file to QEMU and returns a name that QEMU accepts as a path. done
// removes the fd set; descriptors that QEMU has opened from it stay valid.
func passFile(ctx context.Context, mon *qmp.Monitor, f *os.File) (name string, done func(), err error) {
	var set struct {
		ID int `json:"fdset-id"`
	}
	if err := mon.RunWithFile(ctx, "add-fd", map[string]any{}, f, &set); err != nil {
		return "", nil, err
	}
	done = func() {
		_ = mon.Run(context.WithoutCancel(ctx), "remove-fd", map[string]int{"fdset-id": set.ID}, nil)
	}
	return "/dev/fdset/" + itoa(set.ID), done, nil
}

// removeFDSets removes the fd sets left by a crashed agent. QEMU would otherwise keep them open,
// and deleted files would keep using disk space.
func removeFDSets(ctx context.Context, mon *qmp.Monitor) error {
	var sets []struct {
		ID int `json:"fdset-id"`
	}
	err := mon.Run(ctx, "query-fdsets", nil, &sets)
	for _, set := range sets {
		err = errors.Join(err, mon.Run(ctx, "remove-fd", map[string]int{"fdset-id": set.ID}, nil))
	}
	return err
}

// fdPasser tracks the descriptors passed for one command.
type fdPasser struct {
	mon  *qmp.Monitor
	done []func()
}

// execute runs a QMP command, replacing the files and taps that it names with descriptors.
func execute(ctx context.Context, mon *qmp.Monitor, c *machine.Command) error {
	if c.Name == "device_add" {
		return addDevice(ctx, mon, c.Args)
	}
	if c.Name != "blockdev-add" && c.Name != "netdev_add" && c.Name != "object-add" {
		return mon.Run(ctx, c.Name, c.Args, nil)
	}
	var args map[string]any
	if err := json.Unmarshal(c.Args, &args); err != nil {
		return err
	}
	if c.Name == "object-add" {
		return addObject(ctx, mon, c.Args, args)
	}
	h := &fdPasser{mon: mon}
	defer func() {
		for _, done := range h.done {
			done()
		}
	}()
	var err error
	if c.Name == "blockdev-add" {
		err = h.passFiles(ctx, args, false)
	} else if args["type"] == "tap" {
		err = h.passTap(ctx, args)
	}
	if err != nil {
		return err
	}
	return mon.Run(ctx, c.Name, args, nil)
}

// addDevice adds a device, without an I/O thread that is unsafe in the running QEMU.
func addDevice(ctx context.Context, mon *qmp.Monitor, args json.RawMessage) error {
	var version struct{ QEMU struct{ Major int } }
	if err := mon.Run(ctx, "query-version", nil, &version); err != nil {
		return err
	}
	safe := machine.WithSafeIOThread(string(args), version.QEMU.Major >= machine.IOThreadVersion)
	return mon.Run(ctx, "device_add", json.RawMessage(safe), nil)
}

// addObject adds a QEMU object. It sends a secret's value, because QEMU cannot read the file.
func addObject(ctx context.Context, mon *qmp.Monitor, encoded json.RawMessage, args map[string]any) error {
	path, ok := args["file"].(string)
	if !ok || args["qom-type"] != "secret" {
		return mon.Run(ctx, "object-add", encoded, nil)
	}
	value, err := os.ReadFile(path)
	if err != nil {
		return unavailable("reading a volume's key", err)
	}
	return mon.Run(ctx, "object-add", map[string]any{"qom-type": "secret", "id": args["id"], "format": "base64", "data": value}, nil)
}

// passFiles passes the files of a block node and its children. A node inherits direct from its
// parent unless it has its own cache options.
func (h *fdPasser) passFiles(ctx context.Context, node map[string]any, direct bool) error {
	if cache, ok := node["cache"].(map[string]any); ok {
		direct = cache["direct"] == true
	}
	if path, ok := node["filename"].(string); ok {
		flag := os.O_RDWR
		if node["read-only"] == true {
			flag = os.O_RDONLY
		}
		if direct {
			flag |= unix.O_DIRECT // QEMU 10 refuses a descriptor whose flags differ from the node's
		}
		f, err := os.OpenFile(path, flag, 0)
		if err != nil {
			return unavailable("opening a disk", err)
		}
		defer f.Close()
		name, done, err := passFile(ctx, h.mon, f)
		if err != nil {
			return err
		}
		node["filename"], h.done = name, append(h.done, done)
	}
	for _, child := range node {
		if child, ok := child.(map[string]any); ok {
			if err := h.passFiles(ctx, child, direct); err != nil {
				return err
			}
		}
	}
	return nil
}

// passTap passes each queue of a tap, and of vhost-net if it is used.
func (h *fdPasser) passTap(ctx context.Context, netdev map[string]any) error {
	queues, _ := netdev["queues"].(float64)
	name, _ := netdev["ifname"].(string)
	header := netdev["vnet_hdr"] != false
	err := h.passQueues(ctx, netdev, "fds", max(1, int(queues)), func() (*os.File, error) { return network.OpenTap(name, header) })
	if err == nil && netdev["vhost"] == true {
		err = h.passQueues(ctx, netdev, "vhostfds", max(1, int(queues)), func() (*os.File, error) { return os.OpenFile("/dev/vhost-net", os.O_RDWR, 0) })
	}
	for _, option := range []string{"ifname", "script", "downscript", "queues", "vnet_hdr"} {
		delete(netdev, option) // these apply only if QEMU opens the tap itself
	}
	return err
}

// passQueues passes n descriptors and lists them in an option. QEMU consumes each name once.
func (h *fdPasser) passQueues(ctx context.Context, netdev map[string]any, option string, n int, open func() (*os.File, error)) error {
	var names []string
	for i := range n {
		f, err := open()
		if err != nil {
			return unavailable("opening a network interface", err)
		}
		names = append(names, fmt.Sprintf("%s%d", option, i))
		err = h.mon.RunWithFile(ctx, "getfd", map[string]string{"fdname": names[i]}, f, nil)
		f.Close()
		if err != nil {
			return err
		}
	}
	netdev[option] = strings.Join(names, ":")
	return nil
}

// openTenantTaps opens the queues of a VM's taps on tenant networks, for a QEMU that inherits them from the descriptor first
// on. QEMU cannot open a multi-queue tap for a single queue. The caller closes the files, even after an error.
func openTenantTaps(m *machine.Machine, first int) (files []*os.File, fds map[string][]int, _ error) {
	fds = map[string][]int{}
	for _, p := range m.Parts {
		if p.Tap == "" {
			continue
		}
		for range p.Queues() {
			f, err := network.OpenTap(p.Tap, true)
			if err != nil {
				return files, nil, fmt.Errorf("opening interface %s: %w", p.Tap, err)
			}
			fds[p.Tap], files = append(fds[p.Tap], first+len(files)), append(files, f)
		}
	}
	return files, fds, nil
}
