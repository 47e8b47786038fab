// Package plan is the leader's scheduling loop. It evaluates the jobs that a state change affects,
// places their missing instances and proposes the result to the Raft log.
//
// A Loop exists for one term of leadership. It builds its fleet from the replicated state and then
// follows the state's changes. It guarantees that:
//
//   - Proposals fit, because the fleet includes both the committed grants and those in flight.
//   - A job has at most one plan in flight, computed from a state that includes all earlier ones.
//   - Large jobs are processed in slices, so that small jobs do not wait long.
//   - A blocked job is evaluated again only after a relevant change.
//   - The work of failed nodes gets free capacity in order of priority, whenever it may restart.
//   - A panic fails only the job, node or request that caused it.
//
// The decisions that need no loop are in internal packages: reconcile (what to stop, update and
// place), queue (which blocked job goes next), drain (when a drain is complete) and gc (what has
// expired or is purged).
//
// Package server runs the Loop, and uses DryRun, Forecaster, Check and CollectGarbage to serve the API.
package plan
