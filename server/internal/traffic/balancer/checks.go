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
			if failing := haproxy.LastCheckReport(task).Addresses; failing != "" && r.ready && len(notes) < maxNotes {
				notes = append(notes, fmt.Sprintf("the check from %s fails for %s", r.GetNodeName(), failing))
			}
		}
	}
	return notes
}

// checkProblem describes the failing addresses if every ready replica has a route without a working one, or returns "".
// The Kubernetes cloud controller recognizes the start of the text.
func checkProblem(replicas []replica) (text string) {
	for _, r := range replicas {
		if !r.ready {
			continue
		}
		text = ""
		for _, task := range r.GetTasks() {
			if report := haproxy.LastCheckReport(task); report.WholeRoute {
				text = "every address of a route fails its check: " + report.Addresses
			}
		}
		if text == "" {
			return ""
		}
	}
	return text
}
