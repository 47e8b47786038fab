package server

import (
	"bytes"
	"crypto/tls"
	"crypto/x509"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/uuid"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/berthd/berth/internal/security/pki"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/api"
	"github.com/berthd/berth/server/internal/core/fsm"
)

func TestJoinTokens(t *testing.T) {
	s := startSecuredServer(t, api.AuthEnforce, nil)
	node, token := s.newNode(), s.joinToken("")
	s.want(errorOf(s.join(strings.Replace(token, ".agent.", ".server.", 1), uuid.NewString())), "wrong secret or role")
	s.want(errorOf(s.join(token, "../server/x")), "not a UUID")
	s.want(errorOf(s.join(token, node.id)), "has already joined")
	s.want(errorOf(s.rpc.JoinCluster(s.ctx, &berthv1.JoinClusterRequest{Secret: token, NodeId: uuid.NewString(), Name: "n"})), "malformed certificate signing request")
	orPanic(s.rpc.DeleteJoinToken(s.admin, &berthv1.DeleteJoinTokenRequest{Id: orPanic(pki.ParseJoinToken(token)).ID}))
	s.want(errorOf(s.join(token, uuid.NewString())), "is unknown")

	bound := s.joinToken(node.id)
	s.want(errorOf(s.join(bound, uuid.NewString())), "is bound to node")
	s.want(errorOf(s.session(orPanic(s.join(bound, node.id)).ClientTLS(), node.id)), "")
	s.want(errorOf(s.join(bound, node.id)), "already used")
	s.want(errorOf(s.session(node.keys.ClientTLS(), node.id)), "was replaced")
}

func TestInvalidCertificates(t *testing.T) {
	s := startSecuredServer(t, api.AuthEnforce, nil)
	present := func(ca *pki.CA, ttl time.Duration) *tls.Config {
		record := &berthv1.NodeCertificate{NodeId: "n", JoinTime: timestamppb.Now(), ExpireTime: timestamppb.New(time.Now().Add(ttl))}
		keys := orPanic(pki.RequestNodeKeys(func(csr []byte) (*berthv1.IssuedCertificate, error) { return ca.IssueNode(record, csr) }))
		config := s.cfg.Keys.ClientTLS()
		config.Certificates = keys.ClientTLS().Certificates
		return config
	}
	own, foreign := s.cfg.Keys.CA(), orPanic(pki.NewServerKeys(nil)).CA()
	s.want(errorOf(s.session(present(own, -time.Minute), "n")), "expired at")
	s.want(errorOf(s.session(present(foreign, time.Hour), "n")), "another cluster's CA")
	s.want(errorOf(s.session(s.cfg.Keys.ClientTLS(), "n")), "Unauthenticated")
	s.want(errorOf(s.session(nil, "n")), "Unavailable")

	foreignServer := s.cfg.Keys.ClientTLS()
	foreignServer.Certificates = []tls.Certificate{*orPanic(foreign.IssueServer("x", "x", nil))}
	for _, config := range []*tls.Config{present(own, time.Hour), foreignServer, s.cfg.Keys.ClientTLS()} {
		raft := orPanic((&tls.Dialer{Config: config}).DialContext(s.ctx, "tcp", s.cfg.Consensus.Listener.Addr().String()))
		s.want(errorOf(raft.Read(make([]byte, 1))), "certificate")
		_ = raft.Close()
	}
}

func TestRevocation(t *testing.T) {
	s := startSecuredServer(t, api.AuthEnforce, nil)
	revoked, collected := s.newNode(), s.newNode()
	orPanic(s.rpc.RevokeCertificate(s.admin, &berthv1.RevokeCertificateRequest{Node: revoked.id}))
	var err error
	for err == nil {
		_, err = revoked.Recv()
	}
	s.want(s.ctx.Err(), "")
	s.want(errorOf(s.session(revoked.keys.ClientTLS(), revoked.id)), "was revoked")

	// A node that was garbage-collected while it was down can return.
	orPanic(s.cluster.Propose(s.ctx, fsm.NewEntry(time.Now(), func(e *berthv1.LogEntry) {
		e.Fact = &berthv1.LogEntry_NodesChanged{NodesChanged: &berthv1.NodesChanged{NodeIds: []string{collected.id}, Status: berthv1.Node_down.Enum()}}
	})))
	orPanic(s.leader.CollectGarbage(s.ctx))
	s.want(errorOf(s.session(collected.keys.ClientTLS(), collected.id)), "")
}

func TestRestoreKeepsCAAndNodes(t *testing.T) {
	s := startSecuredServer(t, api.AuthEnforce, nil)
	old := s.newNode()
	var snapshot bytes.Buffer
	s.want(s.cluster.Save(s.ctx, &snapshot), "")
	ca := orPanic(s.rpc.RotateCA(s.admin, &berthv1.RotateCARequest{}))
	s.want(errorOf(s.rpc.RotateCA(s.admin, &berthv1.RotateCARequest{})), "already in progress")
	s.want(errorOf(s.rpc.RotateCA(s.admin, &berthv1.RotateCARequest{Finish: true})), "would lock out node "+old.id)
	orPanic(s.rpc.RotateCA(s.admin, &berthv1.RotateCARequest{Finish: true, Force: true}))
	recent := s.newNode()

	s.want(s.cluster.Restore(s.ctx, &snapshot), "")
	if got := orPanic(s.rpc.GetCA(s.admin, &berthv1.GetCARequest{})); got.GetFingerprint() != ca.GetFingerprint() {
		t.Error("the restore brought back a retired CA")
	}
	s.want(errorOf(s.session(old.keys.ClientTLS(), old.id)), "retired")
	s.want(errorOf(s.session(recent.keys.ClientTLS(), recent.id)), "")
}

// While a cluster with manually managed certificates is being secured, its port must stay closed.
func TestPermissiveKeepsManualTLS(t *testing.T) {
	manual, pool := orPanic(pki.NewServerKeys(nil)).CA(), x509.NewCertPool()
	pool.AppendCertsFromPEM(manual.PEM())
	legacy := &tls.Config{
		MinVersion: tls.VersionTLS13, RootCAs: pool, ClientCAs: pool, ClientAuth: tls.RequireAndVerifyClientCert,
		Certificates: []tls.Certificate{*orPanic(manual.IssueServer("x", "x", []string{"127.0.0.1"}))},
	}
	s := startSecuredServer(t, api.AuthPermissive, legacy.Clone())
	id := uuid.NewString()
	s.want(errorOf(s.session(legacy, id)), "")
	s.want(errorOf(s.session(nil, id)), "Unavailable")
	s.want(errorOf(s.session(s.cfg.Keys.ClientTLS(), id)), "requires a token or a client certificate")
	s.want(errorOf(s.session(orPanic(s.join(s.joinToken(""), id)).ClientTLS(), id)), "")
}

func (n joinedNode) await(match func(*berthv1.ServerMessage) bool) *berthv1.ServerMessage {
	for {
		if m := orPanic(n.Recv()); match(m) {
			return m
		}
	}
}

func (n joinedNode) report(alloc string, status berthv1.Alloc_Status) {
	updates := []*berthv1.AllocStatusUpdate{{AllocId: alloc, Status: status, StatusTime: timestamppb.Now()}}
	_ = n.Send(&berthv1.AgentMessage{Body: &berthv1.AgentMessage_Report{Report: &berthv1.StatusReport{Sequence: 1, Updates: updates}}})
	n.await(func(m *berthv1.ServerMessage) bool { return m.GetAck() != nil })
}

// readable returns the variables that the server answers for. A final node topic marks the end.
func (n joinedNode) readable() (keys []string) {
	topics := []*berthv1.Topic{
		berthv1.VariableTopic("default", "used"), berthv1.VariableTopic("default", "unused"), berthv1.VariableTopic("other", "used"), berthv1.NodeTopic("end"),
	}
	_ = n.Send(&berthv1.AgentMessage{Body: &berthv1.AgentMessage_Watch{Watch: &berthv1.Watch{Topics: topics}}})
	n.await(func(m *berthv1.ServerMessage) bool {
		if topic := m.GetKnown().GetTopic(); topic.GetVariable() != nil {
			keys = append(keys, topic.Key())
		}
		return m.GetKnown().GetTopic().GetNode() == "end"
	})
	return keys
}

func TestNodeIsLimitedToItsAllocations(t *testing.T) {
	s := startSecuredServer(t, api.AuthEnforce, nil)
	owner := s.newNode()
	task := &berthv1.Task{Name: "t", Driver: "mock", Templates: []*berthv1.Template{{Data: `/var/log {{ (var "used").k }}`, Destination: "local/f"}}}
	job := &berthv1.Job{Name: "j", Groups: []*berthv1.Group{{Name: "g", Stateful: &berthv1.Stateful{StickyDisk: true}, Tasks: []*berthv1.Task{task}}}}
	orPanic(berthv1.NewJobServiceClient(s.conn).RegisterJob(s.admin, &berthv1.RegisterJobRequest{Job: job}))
	alloc := owner.await(func(m *berthv1.ServerMessage) bool { return len(m.GetAssignments().GetAllocs()) > 0 }).GetAssignments().GetAllocs()[0].GetId()
	other := s.newNode()

	owner.report(alloc, berthv1.Alloc_running)
	other.report(alloc, berthv1.Alloc_failed)
	if status := s.store.View().Alloc(alloc).GetStatus(); status != berthv1.Alloc_running {
		t.Errorf("status = %s, want running", status)
	}
	if own, foreign := owner.readable(), other.readable(); !slices.Equal(own, []string{"variable:default/used"}) || foreign != nil {
		t.Errorf("the owner reads %q, the other node %q", own, foreign)
	}

	const wrongNode = "the certificate belongs to node"
	rpc := berthv1.NewAgentServiceClient(s.dial(other.keys.ClientTLS()))
	s.want(errorOf(s.session(other.keys.ClientTLS(), owner.id)), wrongNode)
	s.want(errorOf(orPanic(rpc.FetchDisk(s.ctx, &berthv1.FetchDiskRequest{NodeId: owner.id, AllocId: alloc})).Recv()), wrongNode)
	// After NotFound, an old agent would start with empty disks.
	s.want(errorOf(orPanic(rpc.FetchDisk(s.ctx, &berthv1.FetchDiskRequest{NodeId: other.id, AllocId: alloc})).Recv()), "Unavailable")
	s.want(errorOf(rpc.OpenInstanceVolume(s.ctx, &berthv1.OpenInstanceVolumeRequest{NodeId: owner.id, AllocId: alloc})), wrongNode)
	s.want(errorOf(rpc.OpenInstanceVolume(s.ctx, &berthv1.OpenInstanceVolumeRequest{NodeId: other.id, AllocId: alloc})), "is to run on this node")
	s.want(errorOf(rpc.ReportInstanceVolumes(s.ctx, &berthv1.ReportInstanceVolumesRequest{NodeId: owner.id})), wrongNode)
	s.want(errorOf(rpc.AnnounceRestart(s.ctx, &berthv1.AnnounceRestartRequest{NodeId: owner.id})), wrongNode)
	s.want(errorOf(rpc.SignChassis(s.ctx, &berthv1.SignChassisRequest{NodeId: owner.id})), wrongNode)
	s.want(errorOf(orPanic(rpc.DrainAlloc(s.ctx, &berthv1.DrainAllocRequest{NodeId: owner.id, AllocId: alloc})).Recv()), wrongNode)
	migration := orPanic(rpc.TakeOver(s.ctx))
	_ = migration.Send(&berthv1.StreamFrame{Body: &berthv1.StreamFrame_TakeOver{TakeOver: &berthv1.TakeOverRequest{NodeId: owner.id, AllocId: alloc}}})
	s.want(errorOf(migration.Recv()), wrongNode)
	s.want(errorOf(rpc.ResolveImage(s.ctx, &berthv1.ResolveImageRequest{Name: "debian"})), "no allocation on node")
	s.want(errorOf(orPanic(rpc.FetchImage(s.ctx, &berthv1.FetchImageRequest{Digest: "sha256:0"})).Recv()), "no allocation on node")
}
