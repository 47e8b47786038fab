package balancer

import (
	"fmt"

	"github.com/berthd/berth/internal/engine/haproxy"
)

// checkNotes describes the fixed addresses that fail the replicas' checks.
func checkNotes(replicas []replica) (notes []string) {
	const maxNotes = 4
	for _, r := range replicas {
		for _, task := range r.GetTasks() {
			if failing := haproxy.FailingAddresses(task); failing != "" && r.ready && len(notes) < maxNotes {
				notes = append(notes, fmt.Sprintf("the check from %s fails for %s", r.GetNodeName(), failing))
			}
		}
	}
	return notes
}
