package ovn

import (
	"encoding/json"
	"os"
	"path/filepath"

	"github.com/berthd/berth/internal/lib/atomicfile"
)

const chassisFile = "chassis.json"

// ChassisState is an agent's last view of its chassis. It is stored so that a restarted agent registers
// with the same attributes, and for `berth doctor`.
type ChassisState struct {
	// Switch has no Dir until it has been set up.
	Switch     Switch
	BootID     string
	Attributes map[string]string
}

// ReadChassisState returns the state that is stored in dir, or an empty one.
func ReadChassisState(dir string) *ChassisState {
	var state ChassisState
	if data, err := os.ReadFile(filepath.Join(dir, chassisFile)); err != nil || json.Unmarshal(data, &state) != nil {
		return &ChassisState{}
	}
	return &state
}

// Write stores the state in dir.
func (s *ChassisState) Write(dir string) error {
	data, _ := json.Marshal(s) // strings are always encoded
	return atomicfile.Write(filepath.Join(dir, chassisFile), data, 0o600, atomicfile.NoSync)
}
