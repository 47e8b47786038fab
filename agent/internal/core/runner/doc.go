// Package runner runs a node's allocations: it turns assignments into driver tasks, keeps them in
// their desired state and reports their status.
//
// Each task has one goroutine, which performs one driver operation at a time. The pure function
// nextOp chooses the operation from the stored record and the desired state. Records only advance,
// and are stored before and after each operation, so an agent that is killed at any point resumes
// where it stopped. Workloads are not stopped when the agent exits or servers are unreachable.
//
// Before each start, the allocation hooks (package hook) set up directories, disks, volumes, the
// network, devices and files. They are torn down when the last task has exited.
//
// The pure function directives decides, from the tasks' published states, when prestart, sidecar,
// main and poststop tasks start and stop.
//
// Service instances and the allocation's health are likewise derived from task states and from the
// checks that package health runs. This needs one timer per allocation, and no goroutine.
//
// The agent calls Restore, then Run, and then Apply for each assignment from the session. State is
// kept in the store, and status goes to a Reporter.
package runner
