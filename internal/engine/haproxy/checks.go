package haproxy

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/berthd/berth/internal/resource"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// The types of the task events that report the checks of fixed addresses.
const (
	EventAddressesFailing = "addresses failing"
	EventAddressesPassing = "addresses passing"
)

// addressCheck renders the request of a route's check.
func (r *renderer) addressCheck(route *berthv1.Route) {
	check, host := route.GetCheck(), route.GetHost()
	if check != nil {
		r.checks = true
		r.line("timeout check %d", millis(check.GetTimeout()))
	}
	if check.GetPath() == "" {
		return
	}
	if host == "" || strings.HasPrefix(host, "*") {
		host = "localhost"
	}
	host = cmp.Or(check.GetHost(), route.GetRewrite().GetHost(), route.GetBackendTls().GetServerName(), host)
	r.line("option httpchk")
	r.line("http-check send meth GET uri-lf %s ver HTTP/1.1 hdr host %s", r.slotValue(check.GetPath()), r.slotValue(host))
}

// checkOptions returns the options that mark a server down after failed checks or errors. Only checks can bring
// an ejected server back, so their number and interval set the duration, to within one interval.
func (b Backend) checkOptions(s Server) (options string) {
	const probes = 5
	ejection := resource.EjectionTime(b.Route).Milliseconds()
	if b.Route.GetEjectAfter() == 0 || s.backup {
		ejection = 0
	}
	if c := b.Route.GetCheck(); c != nil && s.AllocID == "" {
		interval := millis(c.GetInterval())
		options = fmt.Sprintf(" check inter %d rise %d fall %d", interval, max(int64(c.GetSuccessThreshold()), ejection/interval), c.GetFailureThreshold())
		if c.GetPort() != 0 {
			options += fmt.Sprint(" port ", c.GetPort())
		}
		if c.GetPort() != 0 && c.GetPath() != "" {
			options += " check-proto h1"
		}
	} else if ejection > 0 {
		options = fmt.Sprintf(" check inter %d rise %d fall %[2]d", ejection/probes, probes)
	}
	if ejection > 0 {
		options += fmt.Sprintf(" observe layer%d error-limit %d on-error mark-down", map[bool]int{true: 7, false: 4}[b.HTTP], b.Route.GetEjectAfter())
	}
	return options
}

// Failing describes the fixed addresses that fail their check, or returns "".
func (c *Config) Failing(stats map[Key]Stat) string {
	const shown = 8
	var addresses []string
	for _, b := range c.Backends {
		for _, s := range b.Servers {
			if !b.retired && b.Route.GetCheck() != nil && s.AllocID == "" && stats[Key{b.Name, s.Name}].Down {
				addresses = append(addresses, s.Address.String())
			}
		}
	}
	slices.Sort(addresses)
	if addresses = slices.Compact(addresses); len(addresses) > shown {
		return fmt.Sprintf("%s and %d more", strings.Join(addresses[:shown], ", "), len(addresses)-shown)
	}
	return strings.Join(addresses, ", ")
}

// FailingAddresses returns the last result of Config.Failing that a replica's task has reported.
func FailingAddresses(state *berthv1.TaskState) string {
	for _, e := range slices.Backward(state.GetEvents()) {
		switch e.GetType() {
		case EventAddressesFailing:
			return e.GetMessage()
		case EventAddressesPassing, EventLoaded, EventRejected: // the agent repeats a failure after the last two
			return ""
		}
	}
	return ""
}
