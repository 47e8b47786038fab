package spiffe

import (
	"context"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/asn1"
	"fmt"
	"net/url"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/berthd/berth/internal/engine/haproxy"
	"github.com/berthd/berth/internal/security/pki/certs"
	"github.com/berthd/berth/internal/traffic/traffickind"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/state"
)

// oidDescription is the attribute of the subject that repeats the ID, because HAProxy 2.6 cannot read a
// URI SAN. A common name is too short.
var oidDescription = asn1.ObjectIdentifier{2, 5, 4, 13}

// Request describes an SVID.
type Request struct {
	// Path is the ID without its trust domain, such as "/peer/eu".
	Path     string
	DNSNames []string
	// TTL is kept within the limits of WorkloadIdentity.ttl.
	TTL time.Duration
}

// Issue returns an SVID with a new key.
func (a *Authority) Issue(view *state.View, req Request) (*berthv1.SVID, error) {
	c, err := a.load(view)
	if err != nil {
		return nil, err
	}
	key, keyPEM, err := newKey()
	if err != nil {
		return nil, err
	}
	now, id := time.Now(), &url.URL{Scheme: "spiffe", Host: view.ClusterID(), Path: req.Path}
	template := x509.Certificate{
		Subject: pkix.Name{ExtraNames: []pkix.AttributeTypeAndValue{{Type: oidDescription, Value: id.String()}}}, URIs: []*url.URL{id}, DNSNames: req.DNSNames,
		NotBefore: now.Add(-clockSkew), NotAfter: now.Add(min(max(req.TTL, berthv1.MinIdentityTTL), berthv1.MaxIdentityTTL)).Truncate(time.Second),
		ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth},
	}
	leaf, err := c.root.Leaf(template, key.Public())
	if err != nil {
		return nil, err
	}
	chain := string(certs.PEM(leaf))
	if c.rotating(now) {
		chain += c.items[itemCross]
	}
	return &berthv1.SVID{Id: id.String(), Chain: chain, Key: keyPEM, Bundle: c.bundle(now), ExpireTime: timestamppb.New(template.NotAfter)}, nil
}

// Issued is an SVID that a server has sent to an agent.
type Issued struct {
	SVID    *berthv1.SVID
	RenewAt time.Time
	// inputs is everything but the time that the SVID depends on.
	inputs string
}

// ForTask returns a task's SVID, and reuses previous if that is still current. It returns the zero value
// unless the task is entitled to one, its allocation is live on the node, and the CA exists.
func (a *Authority) ForTask(view *state.View, nodeID string, name *berthv1.SVIDName, previous Issued) (Issued, error) {
	alloc := view.Alloc(name.GetAllocId())
	if alloc == nil || alloc.GetNodeId() != nodeID || alloc.Terminal() {
		return Issued{}, nil
	}
	job := view.JobVersion(alloc.GetNamespace(), alloc.GetJob(), alloc.GetJobVersion())
	req := requestOf(job, job.GroupNamed(alloc.GetGroup()), name)
	c, err := a.load(view)
	if req.Path == "" || problem.Is(err, problem.NotFound) {
		return Issued{}, nil
	} else if err != nil {
		return Issued{}, err
	}
	var federated map[string]string
	if a.cfg.Federated != nil {
		federated = a.cfg.Federated(view)
	}
	now := time.Now()
	inputs := fmt.Sprint(req, c.items[itemCert], federated)
	if previous.inputs == inputs && now.Before(previous.RenewAt) {
		return previous, nil
	}
	svid, err := a.Issue(view, req)
	if err != nil {
		return Issued{}, err
	}
	svid.FederatedBundles = federated
	return Issued{SVID: svid, RenewAt: now.Add(svid.GetExpireTime().AsTime().Sub(now) / 2), inputs: inputs}, nil
}

// requestOf returns the SVID that a task is entitled to. Its Path is empty if there is none.
func requestOf(job *berthv1.Job, g *berthv1.Group, name *berthv1.SVIDName) (req Request) {
	i := slices.IndexFunc(g.GetTasks(), func(t *berthv1.Task) bool { return t.GetName() == name.GetTask() })
	if i < 0 {
		return req
	}
	task, owner, peer := g.GetTasks()[i], job.GetOwner(), name.GetPeer()
	for _, s := range g.GetServices() {
		req.DNSNames = append(req.DNSNames, s.GetName()+"."+job.GetNamespace()+".berth")
	}
	taskPath := berthv1.CallerOf(job, g.GetName()).Path() + "/task/" + task.GetName()
	switch {
	case peer != "":
		if owner != "" && !strings.HasPrefix(owner, traffickind.LoadBalancer.Name+"/") && traffickind.LoadBalancer.CheckName(peer) == nil {
			req.Path, req.TTL = (&berthv1.ServiceCaller{Peer: peer}).Path(), berthv1.MaxIdentityTTL
		}
	case owner != "":
		req.Path, req.TTL = "/ns/"+job.GetNamespace()+"/"+owner, berthv1.MaxIdentityTTL
		if gateway, ok := strings.CutPrefix(owner, traffickind.PeerGateway.Name+"/"); ok {
			req.DNSNames = append(req.DNSNames, "*."+haproxy.GatewayDomain(job.GetNamespace()+"/"+gateway))
		}
	case task.IsMeshSidecar():
		req.Path, req.TTL = taskPath, g.GetMesh().GetCertificateTtl().AsDuration()
	case task.GetIdentity().GetX509():
		req.Path, req.TTL = taskPath, task.GetIdentity().GetTtl().AsDuration()
	}
	return req
}

// PrepareJob creates the CA if a job needs an SVID. It runs on the leader.
func (a *Authority) PrepareJob(ctx context.Context, job *berthv1.Job) error {
	for _, g := range job.GetGroups() {
		if len(job.MeshServices(g)) > 0 || slices.ContainsFunc(g.GetTasks(), func(t *berthv1.Task) bool { return t.IsMeshSidecar() || t.GetIdentity().GetX509() }) {
			return a.Ensure(ctx)
		}
	}
	return nil
}
