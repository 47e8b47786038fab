package device

import (
	"maps"
	"slices"
)

// FailedGPUs returns the IDs of the GPUs and accelerators that have failed, and a message for each.
// A device that is only withheld has not failed.
func (m *Manager) FailedGPUs() (ids, messages []string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, id := range slices.Sorted(maps.Keys(m.devices)) {
		if d := m.devices[id]; d.failed && slices.Contains([]string{KindGPU, KindMIG, KindAccelerator}, d.GetKind()) {
			ids, messages = append(ids, id), append(messages, d.unhealthyMessage())
		}
	}
	return ids, messages
}
