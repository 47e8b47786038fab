// Package permit describes who may call an RPC, and how a server handles the call. The core and each feature declare a Rule for each
// of their RPCs, and the API's interceptors enforce them. An RPC without a rule is denied.
package permit

import (
	"context"

	"google.golang.org/protobuf/proto"

	"github.com/berthd/berth/internal/security/identity"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/state"
	"github.com/berthd/berth/server/internal/security/acl"
)

// Rules maps methods, such as "JobService/ListJobs", to their rules.
type Rules map[string]Rule

// Rule is the permission that a method needs. Create one with this package's functions.
type Rule struct {
	Public bool
	// Peer, if set, is the only kind of principal that may call.
	Peer identity.Kind
	// Needs is the capability that the caller must have in the cluster or in at least one
	// namespace. Every server that handles or forwards the call checks it.
	Needs acl.Capability
	// Check may be nil.
	Check Check
	// Instead is a cluster capability that replaces Needs and Check.
	Instead acl.Capability
	Audit   bool
	// NeedsCredentials refuses anonymous calls in every mode.
	NeedsCredentials bool
	// NotPermissive refuses anonymous calls unless access control is off.
	NotPermissive bool
	// Servers admits the other servers without Needs.
	Servers bool
	// Scrapers accepts workload identities as well as tokens.
	Scrapers bool
	// SlurmJobs accepts the tokens of Slurm jobs as well.
	SlurmJobs bool
	// Logins admits a user's login without Needs, and OnlyLogins admits nothing else.
	Logins, OnlyLogins bool
	// Enrolling admits a user who has yet to register a required second factor.
	Enrolling bool
	Handling
}

// Check authorizes a request's objects, on the server that executes it.
type Check func(ctx context.Context, c Call, req proto.Message) error

// Call is the call that a Check authorizes.
type Call interface {
	Permissions() acl.Permissions
	// View returns the server's current state.
	View() *state.View
	// Require returns an error about field unless the caller has needs in the namespace. The audit log names the namespace.
	Require(needs acl.Capability, namespace, field string) error
	// Conceal makes the audit log record a denial for a call that reports an existing object as missing.
	Conceal()
	// AuthorizeAlloc requires needs in the namespace of the request's alloc_id, and replaces a prefix by the full ID.
	AuthorizeAlloc(ctx context.Context, req proto.Message, needs acl.Capability) (*berthv1.Alloc, error)
	// AuthorizeInside is the check of InsideAlloc.
	AuthorizeInside(ctx context.Context, req proto.Message, needs, inherited acl.Capability) error
}

// Join returns the union of tables. It panics if a method has two rules.
func Join(tables ...Rules) Rules {
	all := Rules{}
	for _, table := range tables {
		for method, r := range table {
			if _, taken := all[method]; taken {
				panic("permit: " + method + " has two rules")
			}
			all[method] = r
		}
	}
	return all
}

// Audited writes every call to the audit log.
func (r Rule) Audited() Rule { r.Audit = true; return r }

// Unaudited writes only refused calls to the audit log.
func (r Rule) Unaudited() Rule { r.Audit = false; return r }

// Or also admits a caller with a cluster capability, without the rule's check.
func (r Rule) Or(instead acl.Capability) Rule { r.Instead = instead; return r }

// OrServers also admits the other servers.
func (r Rule) OrServers() Rule { r.Servers = true; return r }

// OrScraper also admits a task whose identity block sets scrape.
func (r Rule) OrScraper() Rule { r.Scrapers = true; return r }

// OrSlurmJob also admits the commands inside a Slurm job.
func (r Rule) OrSlurmJob() Rule { r.SlurmJobs = true; return r }

// OrLogin also admits any user's login. The handler limits it to the user's own objects.
func (r Rule) OrLogin() Rule { r.Logins = true; return r }

// WhileEnrolling also admits a user who has yet to register a required second factor.
func (r Rule) WhileEnrolling() Rule { r.Enrolling = true; return r }

// Strict refuses anonymous calls even in permissive mode. It is for methods that issue
// credentials, which would remain valid after the switch to enforce mode.
func (r Rule) Strict() Rule { r.NeedsCredentials = true; return r }

// StrictIfOn is like Strict, for a method that clusters without access control also need.
func (r Rule) StrictIfOn() Rule { r.NotPermissive = true; return r }
