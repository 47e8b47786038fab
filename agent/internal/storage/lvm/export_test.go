package lvm

import "github.com/berthd/berth/agent/internal/storage"

// RestartAgent drops the state that a process keeps. No operation may be running.
func RestartAgent() { locks = storage.Locks{} }
