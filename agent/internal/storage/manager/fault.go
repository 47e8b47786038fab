package manager

import (
	"context"
	"time"
)

// faultTimeout limits the report of a fault, which delays the failure of its allocations.
const faultTimeout = 2 * time.Second

// mountError is the failure to mount a volume's filesystem.
type mountError struct{ error }

func (e mountError) Unwrap() error { return e.error }

// reportFault reports to the servers why a claim cannot use its volume's filesystem, or with nil that it can
// again. If they do not answer, the claim's next admission reports it.
func (m *Manager) reportFault(ctx context.Context, c Claim, fault error) {
	text := ""
	if fault != nil {
		text = fault.Error()
	}
	if text == m.faultOf(c) {
		return
	}
	m.mu.Lock()
	if m.faults[c.Alloc] == nil {
		m.faults[c.Alloc] = map[string]string{}
	}
	m.faults[c.Alloc][c.Name] = text
	m.mu.Unlock()
	ctx, cancel := context.WithTimeout(ctx, faultTimeout)
	defer cancel()
	if _, err := m.admit(ctx, c, nil); err != nil {
		m.log.Debug("cannot report the state of a filesystem", "volume", c.Name, "error", err)
	}
}

func (m *Manager) faultOf(c Claim) string {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.faults[c.Alloc][c.Name]
}
