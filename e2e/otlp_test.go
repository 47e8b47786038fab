package e2e

import (
	"compress/gzip"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"strconv"
	"strings"

	"github.com/rogpeppe/go-internal/testscript"
	logs "go.opentelemetry.io/proto/otlp/collector/logs/v1"
	traces "go.opentelemetry.io/proto/otlp/collector/trace/v1"
	"google.golang.org/protobuf/proto"
)

// otlp-collector starts a receiver of OTLP over HTTP and expands $COLLECTOR in a file. It appends a line
// for each span and log record to otlp.out. While the file otlp.status exists, it responds with the
// status in that file, and appends the status instead.
func cmdOTLPCollector(ts *testscript.TestScript, _ bool, args []string) {
	out, err := os.OpenFile(ts.MkAbs("otlp.out"), os.O_WRONLY|os.O_CREATE|os.O_APPEND, 0o600)
	ts.Check(err)
	statusFile := ts.MkAbs("otlp.status")
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		text, _ := os.ReadFile(statusFile)
		if status, err := strconv.Atoi(strings.TrimSpace(string(text))); err == nil {
			w.WriteHeader(status)
			fmt.Fprintln(out, "refused", r.URL.Path, status)
			return
		}
		var body []byte
		if z, err := gzip.NewReader(r.Body); err == nil {
			body, _ = io.ReadAll(z)
		}
		var spans traces.ExportTraceServiceRequest
		var records logs.ExportLogsServiceRequest
		if proto.Unmarshal(body, map[string]proto.Message{"/v1/traces": &spans, "/v1/logs": &records}[r.URL.Path]) != nil {
			w.WriteHeader(http.StatusBadRequest)
		}
		for _, source := range spans.GetResourceSpans() {
			for _, s := range source.GetScopeSpans()[0].GetSpans() {
				fmt.Fprintf(out, "span %x %s %s %s\n", s.GetTraceId(), r.Header.Get("Tenant"), s.GetName(), s.GetStatus().GetCode())
			}
		}
		for _, source := range records.GetResourceLogs() {
			for _, l := range source.GetScopeLogs()[0].GetLogRecords() {
				fmt.Fprintf(out, "log %x %s %s\n", l.GetTraceId(), l.GetAttributes()[0].GetValue().GetStringValue(), l.GetBody().GetStringValue())
			}
		}
	}))
	ts.Defer(func() { server.Close(); out.Close() })
	ts.Setenv("COLLECTOR", server.URL)
	ts.Check(os.WriteFile(ts.MkAbs(args[0]), []byte(os.Expand(ts.ReadFile(args[0]), ts.Getenv)), 0o600))
}
