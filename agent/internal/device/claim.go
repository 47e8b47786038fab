package device

import (
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"

	cdi "tags.cncf.io/container-device-interface/specs-go"

	"github.com/berthd/berth/agent/internal/device/pcibus"
	"github.com/berthd/berth/internal/lib/atomicfile"
)

// claim records that a task holds a device, and how to undo the host changes made for it.
type claim struct {
	Alloc  string  `json:"alloc"`
	Task   string  `json:"task"`
	BootID string  `json:"boot_id"`
	Device *Device `json:"device"`
	Shared bool    `json:"shared,omitempty"`
	// Enforced is unset in the claims of older agents, whose tasks started while shares were advisory.
	Enforced bool `json:"enforced,omitempty"`

	// op serializes preparing and releasing, and guards the next four fields.
	op       sync.Mutex
	Bindings []pcibus.Binding    `json:"bindings,omitempty"`
	Undo     json.RawMessage     `json:"undo,omitempty"`
	Edits    *cdi.ContainerEdits `json:"edits,omitempty"` // result of the last successful Prepare
	released bool

	// Manager.mu guards the remaining fields.
	share   shareWatch
	fail    func(reason string)
	revoked bool // no longer granted, but possibly still plugged into a VM
}

func (m *Manager) claimPath(c *claim) string {
	sum := sha256.Sum256([]byte(c.Task + "\x00" + c.Device.GetId()))
	return filepath.Join(m.cfg.Dir, fmt.Sprintf("%s-%x.json", c.Alloc, sum[:8]))
}

// save stores a claim atomically.
func (m *Manager) save(c *claim) error {
	data, err := json.Marshal(c)
	if err == nil {
		err = WriteFile(m.claimPath(c), data)
	}
	if err != nil {
		return fmt.Errorf("recording the claim on device %s: %w", c.Device.GetId(), err)
	}
	return nil
}

// WriteFile replaces a state file atomically, creating its directory if needed.
func WriteFile(path string, data []byte) error {
	if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
		return err
	}
	return atomicfile.Write(path, data, 0o600, atomicfile.SyncFile)
}

// loadClaims reads the stored claims. It deletes those of an earlier boot, because a reboot
// reverts every change that a claim records.
func (m *Manager) loadClaims() {
	boot, _ := os.ReadFile(filepath.Join(m.cfg.Bus.Root, "proc/sys/kernel/random/boot_id"))
	m.bootID = strings.TrimSpace(string(boot))
	entries, _ := os.ReadDir(m.cfg.Dir)
	for _, e := range entries {
		path, c := filepath.Join(m.cfg.Dir, e.Name()), &claim{}
		data, err := os.ReadFile(path)
		switch {
		case filepath.Ext(path) == atomicfile.TempExt:
			_ = os.Remove(path)
		case err != nil || json.Unmarshal(data, c) != nil || c.Device == nil || c.Device.Device == nil:
			m.loadWarnings = append(m.loadWarnings, fmt.Sprintf("device claim %s is unreadable; restore the device's driver by hand and delete the file", path))
		case c.BootID != m.bootID:
			_ = os.Remove(path)
		default:
			m.claims = append(m.claims, c)
		}
	}
}

// release reverts a claim's host changes and deletes it.
func (m *Manager) release(c *claim) error {
	c.op.Lock()
	defer c.op.Unlock()
	if c.released {
		return nil
	}
	if err := m.revert(c); err != nil {
		return fmt.Errorf("releasing device %s: %w", c.Device.GetId(), err)
	}
	if err := os.Remove(m.claimPath(c)); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	c.released = true
	m.mu.Lock()
	defer m.mu.Unlock()
	m.claims = slices.DeleteFunc(m.claims, func(other *claim) bool { return other == c })
	if len(c.Bindings) > 0 {
		delete(m.devices, c.Device.GetId()) // the next holder waits for its rediscovery
	}
	m.Changed()
	return nil
}

// revert undoes a claim's host changes. It restores the provider's settings first, so that the
// original driver sees them when it probes.
func (m *Manager) revert(c *claim) error {
	if slices.ContainsFunc(c.Bindings, func(b pcibus.Binding) bool { return m.cfg.Bus.Busy(b.Address) }) {
		return errors.New("a process still has the device's VFIO group open")
	}
	for _, p := range m.cfg.Providers {
		if r, ok := p.(Releaser); ok && p.Name() == c.Device.Provider && c.Undo != nil {
			if err := r.Release(c.Undo); err != nil {
				return err
			}
		}
	}
	for _, b := range slices.Backward(c.Bindings) {
		if err := m.cfg.Bus.Restore(b); err != nil {
			return err
		}
	}
	return nil
}
