package server

import (
	"bytes"
	"crypto/tls"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/berthd/berth/internal/security/pki"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/api"
)

func TestRevokeServerRotatesSecret(t *testing.T) {
	hosts := startHosts(t, api.AuthEnforce, "s1", "s2", "s3")
	s1, s2, s3 := hosts[0], hosts[1], hosts[2]
	until(t, "encryption", func() bool { return s1.store.View().Keyring().Encrypts() })
	s1.putVariable("before")
	var snapshot bytes.Buffer
	s1.want(s1.cluster.Save(s1.ctx, &snapshot), "")
	token := orPanic(s1.rpc.CreateJoinToken(s1.admin, &berthv1.CreateJoinTokenRequest{Role: pki.RoleServer})).GetSecret()
	old := orPanic(pki.LoadServerKeys(s3.keysFile()))

	s1.want(errorOf(s1.rpc.RevokeServer(s1.admin, &berthv1.RevokeServerRequest{Server: "s1"})), "is the leader")
	s1.want(errorOf(s1.rpc.RevokeServer(s1.admin, &berthv1.RevokeServerRequest{Server: "s9"})), "not found")
	if p := orPanic(s2.rpc.RevokeServer(s2.admin, &berthv1.RevokeServerRequest{Server: "s3"})).GetRotationProblem(); p != nil {
		t.Fatal(p)
	}
	s1.awaitVoters(2)
	s1.want(errorOf(s1.rpc.JoinCluster(s1.ctx, &berthv1.JoinClusterRequest{Secret: token, Name: "s4"})), "is unknown")
	s1.want(CheckKeys(s1.store.View(), old), "different cluster secret")
	asServer := func(id string) error {
		config := old.ClientTLS()
		config.Certificates = []tls.Certificate{*orPanic(old.CA().IssueServer(id, id, nil))}
		return errorOf(berthv1.NewKeyringPeerServiceClient(s1.dial(config)).GetSecretFingerprint(s1.ctx, &berthv1.GetSecretFingerprintRequest{}))
	}
	s1.want(asServer(s3.ID()), "was revoked")
	s1.want(errorOf(s1.rpc.RotateSecret(s1.admin, &berthv1.RotateSecretRequest{})), "already in progress")
	orPanic(s1.rpc.RotateCA(s1.admin, &berthv1.RotateCARequest{Finish: true}))
	s1.want(asServer("new-id"), "retired")
	if s3.Join(s3.ctx, []string{s1.gossipAddress}) == nil || s1.member(s3) != nil {
		t.Error("the revoked server is still in the gossip pool")
	}

	// The remaining servers have stored the new secret. An older snapshot opens, and undoes nothing.
	s2.restart()
	s2.awaitVariable("before")
	s1.awaitVoters(2)
	until(t, "the restore", func() bool {
		leader := hosts[max(0, slices.IndexFunc(hosts[:2], func(h *serverHost) bool { return h.IsLeader() }))]
		return leader.cluster.Restore(s1.ctx, bytes.NewReader(snapshot.Bytes())) == nil
	})
	until(t, "the restored state has the current keys", func() bool {
		return len(s2.store.Authority().GetRevokedServers()) == 1 && s2.store.View().Keyring().GetSecretFingerprint() == s2.keyring.Fingerprint()
	})
	s2.awaitVariable("before")
	s2.want(CheckKeys(s2.store.View(), old), "different cluster secret")
}

func TestRevokeOneOfTwoServers(t *testing.T) {
	hosts := startHosts(t, api.AuthEnforce, "s1", "s2")
	orPanic(hosts[0].rpc.RevokeServer(hosts[0].admin, &berthv1.RevokeServerRequest{Server: hosts[1].ID()[:8]}))
	hosts[0].awaitVoters(1)
	hosts[0].putVariable("after")
}

func TestRotationsWaitForKeyFiles(t *testing.T) {
	hosts := startHosts(t, api.AuthEnforce, "s1", "s2")
	s1, s2 := hosts[0], hosts[1]
	until(t, "s2 saves its keys", func() bool { return orPanic(pki.LoadServerKeys(s2.keysFile())).EnforcesAuth() })
	repair := s2.breakKeysFile()
	before := s1.keyring.Fingerprint()
	s1.want(errorOf(s1.rpc.RotateSecret(s1.admin, &berthv1.RotateSecretRequest{})), "server s2 (cannot save the key file")
	orPanic(s1.rpc.RotateCA(s1.admin, &berthv1.RotateCARequest{}))
	finish := func() error { return errorOf(s1.rpc.RotateCA(s1.admin, &berthv1.RotateCARequest{Finish: true})) }
	s1.want(finish(), "server s2 (has not saved the new CA")
	if s1.keyring.Fingerprint() != before {
		t.Error("a refused rotation changed the secret")
	}
	repair()
	until(t, "the rotation finishes", func() bool { return finish() == nil })
}

func TestAuthModeBelongsToTheCluster(t *testing.T) {
	hosts := startHosts(t, api.AuthPermissive, "s1", "s2")
	s1, s2 := hosts[0], hosts[1]
	s1.putVariable("v")
	s2.awaitVariable("v")
	s2.want(s2.readVariable(s2.ctx, "v"), "")
	var snapshot bytes.Buffer
	s1.want(s1.cluster.Save(s1.ctx, &snapshot), "")
	setMode := func(mode string) error {
		return errorOf(s1.rpc.SetAuthMode(s1.admin, &berthv1.SetAuthModeRequest{Mode: mode}))
	}
	awaitMode := func(mode string) {
		until(t, mode, func() bool { return s1.member(s2).GetAuthMode() == mode && s2.member(s1).GetAuthMode() == mode })
	}
	s1.want(setMode("off"), "invalid authentication mode")

	// Enforcing ends the streams of anonymous callers, and a restore does not undo it.
	events := orPanic(berthv1.NewStatusServiceClient(s2.dial(nil)).StreamEvents(s2.ctx, &berthv1.StreamEventsRequest{}))
	orPanic(events.Recv())
	s1.want(setMode("enforce"), "")
	until(t, "the stream ends", func() bool { return errorOf(events.Recv()) != nil })
	s1.want(s1.cluster.Restore(s1.ctx, &snapshot), "")
	awaitMode("enforce")
	until(t, "s2 refuses", func() bool { return strings.Contains(s2.readVariable(s2.ctx, "v").Error(), "requires a token") })
	until(t, "relaxing", func() bool { return setMode("permissive") == nil })
	awaitMode("permissive")

	// One server's setting closes the cluster, which stays closed without it.
	s2.mode = api.AuthEnforce
	s2.restart()
	awaitMode("enforce")
	s1.want(setMode("permissive"), "in the configuration of s2")
	until(t, "s2 saves the mode", func() bool { return orPanic(pki.LoadServerKeys(s2.keysFile())).EnforcesAuth() })
	s1.want(s1.stop(), "")
	s2.want(s2.stop(), "")
	s2.mode = api.AuthPermissive
	s2.start()
	s2.want(s2.readVariable(s2.ctx, "v"), "requires a token")
}

func TestLostKeysDoNotOpenTheCluster(t *testing.T) {
	s := startHosts(t, api.AuthEnforce, "s1")[0]
	until(t, "enforcement", func() bool { return s.store.Authority().GetEnforceAuth() })
	s.want(s.stop(), "")
	s.edit = func(cfg *Config) { cfg.Keys, cfg.Auth.Mode = nil, api.AuthOff }
	s.start()
	<-s.done
	s.want(s.stop(), "no key file is configured")

	s.want(pki.WriteFile(s.keysFile(), orPanic(pki.NewServerKeys(nil)).Export()), "")
	s.edit, s.mode = nil, api.AuthPermissive
	s.start()
	until(t, "the new keys enforce", s.cfg.Keys.EnforcesAuth)
}

func TestFormerMemberNeverBootstraps(t *testing.T) {
	hosts := startHosts(t, api.AuthEnforce, "s1", "s2", "s3")
	s1, s2, s3 := hosts[0], hosts[1], hosts[2]
	s1.putVariable("marker")
	until(t, "s1 records its peers", func() bool {
		record, _ := os.ReadFile(filepath.Join(s1.dataDir(), "membership.json"))
		return bytes.Contains(record, []byte(s2.gossipAddress))
	})
	until(t, "s2 and s3, which joined through s1, know each other", func() bool { return s2.member(s3) != nil && s3.member(s2) != nil })
	damaged := *s1
	s1.want(s1.stop(), "")
	s1.want(os.RemoveAll(filepath.Join(s1.dataDir(), "raft")), "")
	s1.gossipAddress = ""
	s1.start()
	s1.awaitVariable("marker")

	// The name selects the dead server, not its replacement.
	s2.want(errorOf(s2.rpc.ForgetServer(s2.admin, &berthv1.ForgetServerRequest{Server: "s3"})), "is alive")
	until(t, "gossip detects the failure", func() bool {
		return s2.member(&damaged).GetState() == "dead" && s3.member(&damaged).GetState() == "dead"
	})
	s2.want(errorOf(s2.rpc.RotateSecret(s2.admin, &berthv1.RotateSecretRequest{})), "would lock out server s1")
	orPanic(s2.rpc.ForgetServer(s2.admin, &berthv1.ForgetServerRequest{Server: "s1"}))
	if s2.member(&damaged) != nil || s3.member(&damaged) != nil {
		t.Error("the forgotten server is still listed")
	}
	s2.awaitVoters(3)
	orPanic(s2.rpc.RotateSecret(s2.admin, &berthv1.RotateSecretRequest{}))

	// With only its key file left, the server knows that it must not bootstrap.
	s1.want(s1.stop(), "")
	s1.want(os.RemoveAll(s1.dataDir()), "")
	s1.want(errorOf(New(s1.config())), "has belonged to a cluster")
}

func TestRaftStatusShowsCutOffServer(t *testing.T) {
	hosts := startHosts(t, api.AuthEnforce, "s1", "s2", "s3")
	s1, s2, s3 := hosts[0], hosts[1], hosts[2]
	silent := listen(t)
	s3.want(s3.stop(), "")
	s3.edit = func(cfg *Config) { cfg.Consensus.RaftAdvertise = silent.Addr().String() }
	s3.start()
	until(t, "s2 leads", func() bool {
		_ = s1.cluster.Transfer(s1.ctx, s2.ID()) // fails once s2 leads
		return s2.IsLeader()
	})
	until(t, "s3 is alive but unresponsive", func() bool {
		return slices.ContainsFunc(s2.peers(), func(p *berthv1.RaftPeer) bool {
			return p.GetName() == "s3" && p.GetAlive() && p.GetUnresponsive() && p.GetBehind() > 0 && p.GetLastContact() == nil
		})
	})
	s2.want(errorOf(s2.rpc.RevokeServer(s2.admin, &berthv1.RevokeServerRequest{Server: "s1"})), "would have no quorum")
	s2.want(silent.Close(), "")
}
