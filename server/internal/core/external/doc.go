// Package external manages external schedulers: their registrations, the evaluations that wait for
// them, and their claims.
//
// A Desk lives for one leadership term. The plan loop (see plan.External) offers it the unplaced
// instances of jobs that name a scheduler. Schedulers register, claim the offers for their name
// and submit plans, which the Desk passes to the loop if the claim is still valid.
//
// None of this is replicated. A new leader derives the same offers from the state, and schedulers
// register and claim again. A claim only prevents duplicate work. The loop and the FSM prevent
// double grants regardless of claims.
package external
