package traffickind

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/berthd/berth/internal/core/resource"
	"github.com/berthd/berth/internal/network/tenantnet"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// Limits of one policy.
const (
	maxServiceRules = 100
	maxRuleValues   = 16 // methods, or paths, of one rule
)

// AnyNamespace is the namespace of a rule that matches every workload of the cluster.
const AnyNamespace = "*"

var (
	jobName    = resource.Pattern(`^[A-Za-z0-9]([A-Za-z0-9._-]{0,61}[A-Za-z0-9])?$`)
	httpMethod = resource.Pattern(`^[A-Z]{1,16}$`)
	// ambiguousPath matches the escapes that sidecars never accept under a rule with paths.
	ambiguousPath = resource.Pattern(`(?i)%(2e|2f|5c|25)|/\.\.?;`)
)

// ServicePolicy is the kind "service_policy".
var ServicePolicy = &resource.Kind[*berthv1.ServicePolicy]{
	Info: resource.Info{
		Name: "service_policy", Description: "The callers that may reach the meshed service of the same name.",
		Scope: resource.Namespaced, Since: 3, Read: "read", Write: "network", Controllers: []string{"service_policy"},
		Trusts: []string{"rules.namespace"},
	},
	Example:  &berthv1.ServicePolicy{Rules: []*berthv1.ServiceRule{{Job: "web", Methods: []string{"GET"}, Paths: []string{"/v1"}}}},
	Validate: validateServicePolicy,
	Columns: []resource.Column[*berthv1.ServicePolicy]{
		{Title: "mode", Value: (*berthv1.ServicePolicy).GetMode},
		{Title: "callers", Value: func(p *berthv1.ServicePolicy) string {
			var callers []string
			for _, r := range p.GetRules() {
				if name := FormatCaller(RuleCaller(r, "")); !slices.Contains(callers, name) {
					callers = append(callers, name)
				}
			}
			return resource.Abridge(callers)
		}},
	},
	Details: []resource.Detail{{Title: "effect", Field: "state"}},
}

// Permissive reports whether a policy, which may be nil, admits the calls that it does not allow.
func Permissive(p *berthv1.ServicePolicy) bool { return p.GetMode() == "permissive" }

// RuleCaller returns the callers that a rule of a policy in a namespace matches.
func RuleCaller(r *berthv1.ServiceRule, namespace string) *berthv1.ServiceCaller {
	if r.GetPeer() != "" {
		return &berthv1.ServiceCaller{Peer: r.GetPeer()}
	}
	return &berthv1.ServiceCaller{Namespace: cmp.Or(r.GetNamespace(), namespace), Job: r.GetJob(), Group: r.GetGroup(), LoadBalancer: r.GetLoadBalancer()}
}

// FormatCaller returns a caller in human-readable form, such as "shop/web.frontend".
func FormatCaller(c *berthv1.ServiceCaller) string {
	name := strings.TrimSuffix(c.GetJob()+"."+c.GetGroup(), ".")
	switch {
	case c.GetPeer() != "":
		return "peer:" + c.GetPeer()
	case c.GetLoadBalancer() != "":
		name = "load_balancer:" + c.GetLoadBalancer()
	case name == "" && c.GetNamespace() == "":
		return "(no identity)"
	}
	return strings.TrimPrefix(c.GetNamespace()+"/"+cmp.Or(name, "*"), "/")
}

func validateServicePolicy(p *berthv1.ServicePolicy) error {
	if err := resource.CheckLength("rules", len(p.GetRules()), maxServiceRules); err != nil {
		return err
	}
	for i, r := range p.GetRules() {
		at := fmt.Sprintf("rules[%d].", i)
		if err := cmp.Or(validateRuleCaller(at, r), validateRuleRequests(at, r)); err != nil {
			return err
		}
	}
	return nil
}

func validateRuleCaller(at string, r *berthv1.ServiceRule) error {
	namespace, named := r.GetNamespace(), cmp.Or(r.GetJob(), r.GetLoadBalancer())
	switch {
	case cmp.Or(namespace, named, r.GetPeer()) == "":
		return resource.Invalid(at+"job", "the allow block names no caller").WithRemedy("set job, load_balancer, namespace or peer")
	case r.GetPeer() != "" && cmp.Or(namespace, named) != "":
		return resource.Invalid(at+"peer", "all calls from a peer have one identity").WithRemedy("remove namespace, job and load_balancer")
	case r.GetJob() != "" && r.GetLoadBalancer() != "":
		return resource.Invalid(at+"load_balancer", "a caller is either a job or a load balancer").WithRemedy("use two allow blocks")
	case r.GetGroup() != "" && r.GetJob() == "":
		return resource.Invalid(at+"group", "group needs job")
	case namespace == AnyNamespace && named != "":
		return resource.Invalid(at+"namespace", "any namespace could create a caller named %.80q", named).WithRemedy("name the namespace")
	case namespace != "" && namespace != AnyNamespace && !tenantnet.IsNamespace(namespace):
		return resource.Invalid(at+"namespace", "invalid namespace %.80q", namespace)
	case r.GetJob() != "" && !jobName.MatchString(r.GetJob()):
		return resource.Invalid(at+"job", "invalid job name %.80q", r.GetJob()).WithRemedy("name one job, or set only namespace to allow all of its jobs")
	case r.GetGroup() != "" && !jobName.MatchString(r.GetGroup()):
		return resource.Invalid(at+"group", "invalid group name %.80q", r.GetGroup())
	}
	return cmp.Or(resource.CheckOptionalName(at+"load_balancer", r.GetLoadBalancer()), resource.CheckOptionalName(at+"peer", r.GetPeer()))
}

func validateRuleRequests(at string, r *berthv1.ServiceRule) error {
	for _, path := range r.GetPaths() {
		if err := checkPath(at+"paths", path); err != nil {
			return err
		}
	}
	return cmp.Or(
		resource.CheckList(at+"methods", r.GetMethods(), maxRuleValues, `use upper-case names, such as "GET"`, func(method string) error {
			if !httpMethod.MatchString(method) {
				return fmt.Errorf("invalid HTTP method %.80q", method)
			}
			return nil
		}),
		resource.CheckList(at+"paths", r.GetPaths(), maxRuleValues, `use a prefix such as "/v1", without %2E, %2F, %5C and %25`, func(path string) error {
			if path == "" || ambiguousPath.MatchString(path) {
				return fmt.Errorf("path %.80q matches no request", path)
			}
			return nil
		}),
	)
}
