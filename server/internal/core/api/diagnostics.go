package api

import (
	"context"
	"crypto/x509"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/prometheus/common/expfmt"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/berthd/berth/internal/lib/atomicfile"
	"github.com/berthd/berth/internal/lib/diagnostics"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/rpc"
	"github.com/berthd/berth/server/internal/security/acl"
)

const (
	// snapshotRecord is the file in the data directory with the time of the last saved snapshot. It is
	// not replicated, because a snapshot can be saved without a leader.
	snapshotRecord = "snapshot-saved"
	// diagnosticsTimeout bounds the wait for another server or an agent.
	diagnosticsTimeout = time.Minute
)

// Process describes the daemon that serves the API. All fields are optional.
type Process struct {
	DataDir string
	// RecentLog returns the latest lines of the log.
	RecentLog func() string
	// Certificate is the DER form of the certificate that an operator has configured.
	Certificate []byte
}

func (s operatorService) GetDiagnostics(ctx context.Context, q *berthv1.GetDiagnosticsRequest) (*berthv1.Diagnostics, error) {
	if q.GetDetails() && rpc.PermissionsOf(ctx).Missing(acl.Admin) != 0 { // logs name the objects of every namespace
		return nil, callFrom(ctx).Denied("details", acl.Admin, "")
	}
	ctx, cancel := context.WithTimeout(ctx, diagnosticsTimeout)
	defer cancel()
	switch {
	case q.GetServer() != "" && q.GetNode() != "":
		return nil, problem.New(problem.Invalid, "node", "server and node are mutually exclusive")
	case q.GetNode() != "":
		frame, err := deviceService{a: s.a}.call(ctx, q.GetNode(), &berthv1.StreamOrder{Order: &berthv1.StreamOrder_Diagnostics{Diagnostics: q}})
		if err != nil {
			return nil, err
		}
		return rpc.CheckResponse(frame.GetDiagnostics())
	case q.GetServer() == "":
		return s.a.diagnose(q.GetDetails()), nil
	}
	members := s.a.gossip.Members()
	i := slices.IndexFunc(members, func(m *berthv1.Member) bool {
		return m.GetId() == q.GetServer() || m.GetName() == q.GetServer() && m.GetState() != "left"
	})
	if i < 0 {
		return nil, problem.New(problem.NotFound, "server", "server %.80q not found", q.GetServer()).WithRemedy("list them with berth server list")
	}
	conn, err := s.a.peers.Ready(ctx, members[i].GetGrpcAddress())
	if err != nil {
		return nil, err
	}
	d, err := berthv1.NewOperatorServiceClient(conn).GetDiagnostics(outgoing(ctx), &berthv1.GetDiagnosticsRequest{Details: q.GetDetails()})
	if err != nil {
		return nil, problem.From(err)
	}
	return d, nil
}

// diagnoseHost describes this server's process, disk and certificate.
func (a *API) diagnoseHost(details bool) *berthv1.Diagnostics {
	d := diagnostics.Collect(a.process.DataDir, a.process.RecentLog, details)
	if cert, err := x509.ParseCertificate(a.process.Certificate); err == nil {
		d.CertificateExpireTime = timestamppb.New(cert.NotAfter)
	}
	return d
}

// diagnose describes this server.
func (a *API) diagnose(details bool) *berthv1.Diagnostics {
	d := a.diagnoseHost(details)
	if dir := a.process.DataDir; dir != "" {
		_ = filepath.WalkDir(filepath.Join(dir, "raft"), func(_ string, entry fs.DirEntry, err error) error {
			if err == nil && !entry.IsDir() {
				if info, err := entry.Info(); err == nil { // a segment may have been deleted meanwhile
					d.RaftBytes += uint64(info.Size())
				}
			}
			return nil
		})
		text, _ := os.ReadFile(filepath.Join(dir, snapshotRecord)) // it is missing before the first snapshot
		if at, err := time.Parse(time.RFC3339, string(text)); err == nil {
			d.SnapshotTime = timestamppb.New(at)
		}
	}
	if details {
		var text strings.Builder
		families, _ := a.registry.Gather() // it returns what it could collect
		for _, family := range families {
			_, _ = expfmt.MetricFamilyToText(&text, family)
		}
		d.Metrics = text.String()
	}
	return d
}

// recordSnapshot notes that a client has received a complete snapshot.
func (a *API) recordSnapshot() {
	if a.process.DataDir == "" {
		return
	}
	now := time.Now().UTC().Format(time.RFC3339)
	if err := atomicfile.Write(filepath.Join(a.process.DataDir, snapshotRecord), []byte(now), 0o600, atomicfile.NoSync); err != nil {
		a.logger.Warn("cannot record the time of the snapshot", "error", err)
	}
}
