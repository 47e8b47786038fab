package access

import (
	"github.com/berthd/berth/internal/lib/diagnostics"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// WithDiagnostics sets the data directory and the source of the log that diagnostics describe, and
// returns the server. log may be nil.
func (s *Server) WithDiagnostics(dataDir string, log func() string) *Server {
	s.dataDir, s.recentLog = dataDir, log
	return s
}

func (s *Server) diagnose(q *berthv1.GetDiagnosticsRequest, out *sender) error {
	return out.send(&berthv1.StreamFrame{Body: &berthv1.StreamFrame_Diagnostics{Diagnostics: diagnostics.Collect(s.dataDir, s.recentLog, q.GetDetails())}})
}
