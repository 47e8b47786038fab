package api

import (
	"context"
	"fmt"
	"iter"
	"net/netip"
	"slices"
	"strconv"
	"strings"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/berthd/berth/internal/resource"
	"github.com/berthd/berth/internal/tenantnet"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/acl"
	"github.com/berthd/berth/server/internal/ipam"
	"github.com/berthd/berth/server/state"
)

func (s networkService) ListAttachments(ctx context.Context, q *berthv1.ListAttachmentsRequest) (*berthv1.ListAttachmentsResponse, error) {
	p, err := newPager(q, &berthv1.Attachment{})
	if err != nil {
		return nil, err
	}
	ns, start := namespaceOf(q), parsePortKey(p.from)
	if ns != anyNamespace {
		start.Namespace = ns
	}
	return read(ctx, s.a, q, []state.Topic{{Table: state.TablePorts}}, func(view *state.View) (*berthv1.ListAttachmentsResponse, error) {
		var last *berthv1.NetworkPort // the pager asks only for the key of the latest item
		items := func(yield func(*berthv1.Attachment) bool) {
			for port := range view.PortsFrom(start) {
				if last = port; ns != anyNamespace && port.GetNamespace() != ns {
					return
				}
				selected := strings.HasPrefix(port.Instance(), p.prefix) && (q.GetNetwork() == "" || q.GetNetwork() == port.GetGrant().GetNetwork())
				if selected && !yield(attachmentOf(view, port)) {
					return
				}
			}
		}
		page, next, err := p.page(ctx, iter.Seq[*berthv1.Attachment](items), func(*berthv1.Attachment) string { return portKey(last) })
		return &berthv1.ListAttachmentsResponse{Attachments: page, NextPageToken: next}, err
	})
}

func attachmentOf(view *state.View, p *berthv1.NetworkPort) *berthv1.Attachment {
	a := &berthv1.Attachment{Namespace: p.GetNamespace(), Instance: p.Instance(), Grant: p.GetGrant(), SecurityGroups: view.AttachOf(p).GetSecurityGroups()}
	if holders := p.GetHolders(); len(holders) > 0 {
		a.AllocId, a.NodeName = holders[0].GetAllocId(), view.Node(holders[0].GetNodeId()).GetName()
	}
	return a
}

func portKey(p *berthv1.NetworkPort) string {
	return fmt.Sprintf("%s/%s/%s/%d/%s/%s", p.GetNamespace(), p.GetJob(), p.GetGroup(), p.GetIndex(), p.GetGrant().GetNetwork(), p.GetGrant().GetPort())
}

func parsePortKey(key string) *berthv1.NetworkPort {
	var parts [6]string
	copy(parts[:], strings.Split(key, "/"))
	index, _ := strconv.ParseUint(parts[3], 10, 32)
	return &berthv1.NetworkPort{
		Namespace: parts[0], Job: parts[1], Group: parts[2], Index: uint32(index), Grant: &berthv1.AttachmentGrant{Network: parts[4], Port: parts[5]},
	}
}

// checkAttachments refuses attach blocks that contradict their networks. An address that another job
// holds is accepted, and the instance waits for it.
func checkAttachments(view *state.View, job *berthv1.Job) error {
	for _, g := range job.GetGroups() {
		var joined []netip.Prefix
		for _, attach := range g.GetNetwork().GetAttachments() {
			name := attach.GetNetwork()
			field := fmt.Sprintf("job.groups[%s].network.attachments[%s]", g.GetName(), name)
			subnets := tenantnet.Subnets(resource.Network.Spec(view.Resource(resource.Network.Ref(job.GetNamespace(), name))))
			for _, address := range attach.FixedAddresses() {
				if reason := ipam.Unassignable(subnets, name, address); reason != "" {
					return problem.New(problem.Invalid, field, "%s", reason).WithRemedy("see its subnets with %s %s", problem.Command("berth get network"), name)
				}
			}
			for _, s := range subnets {
				if i := slices.IndexFunc(joined, s.Prefix.Overlaps); i >= 0 {
					return problem.New(problem.Invalid, field, "subnet %s of network %q overlaps %s of another attachment", s.Prefix, name, joined[i])
				}
				joined = append(joined, s.Prefix)
			}
		}
	}
	return nil
}

var addressesMetric = prometheus.NewDesc("berth_network_addresses", "Used and free addresses of each subnet of a tenant network.",
	[]string{"namespace", "network", "subnet", "state"}, nil)

// addressCollector counts the addresses of the networks that the caller can read.
type addressCollector struct {
	view        *state.View
	permissions acl.Permissions
}

func (addressCollector) Describe(ch chan<- *prometheus.Desc) { ch <- addressesMetric }

func (c addressCollector) Collect(ch chan<- prometheus.Metric) {
	for r := range filterSeq(c.view.Resources(resource.Network.Name, ""), func(r *berthv1.Resource) bool { return mayRead(c.permissions, r.Ref()) }) {
		for _, u := range ipam.UsageOf(c.view, r) {
			ch <- prometheus.MustNewConstMetric(addressesMetric, prometheus.GaugeValue, u.Used, r.GetNamespace(), r.GetName(), u.Subnet.String(), "used")
			ch <- prometheus.MustNewConstMetric(addressesMetric, prometheus.GaugeValue, u.Free, r.GetNamespace(), r.GetName(), u.Subnet.String(), "free")
		}
	}
}
