// Package otlp holds what the servers' trace export and the agents' log export share: the
// connection to an OpenTelemetry collector, the attributes of an allocation, and the metrics.
package otlp

import (
	"crypto/tls"
	"net/http"
	"strings"
	"time"

	"github.com/google/uuid"
	"github.com/prometheus/client_golang/prometheus"
	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/sdk/resource"
	"go.opentelemetry.io/otel/trace"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// Timeout limits one request.
const Timeout = 10 * time.Second

// Collector is a receiver of OTLP over HTTP.
type Collector struct {
	// Endpoint is the base URL, without /v1/traces or /v1/logs.
	Endpoint string
	Headers  map[string]string
	// TLS may be nil.
	TLS *tls.Config
}

// URL returns the URL for a signal, "traces" or "logs".
func (c *Collector) URL(signal string) string {
	return strings.TrimSuffix(c.Endpoint, "/") + "/v1/" + signal
}

// Client returns a client that follows no redirect, because a redirected POST loses its body.
func (c *Collector) Client() *http.Client {
	return &http.Client{
		Transport:     &http.Transport{Proxy: http.ProxyFromEnvironment, TLSClientConfig: c.TLS, IdleConnTimeout: time.Minute},
		CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
		Timeout:       Timeout,
	}
}

// Resource describes the source of spans or log records.
func Resource(service string, more ...attribute.KeyValue) *resource.Resource {
	return resource.NewSchemaless(append(more, attribute.String("service.name", service))...)
}

// Attributes identifies an allocation.
func Attributes(a *berthv1.Alloc) []attribute.KeyValue {
	return []attribute.KeyValue{
		attribute.String("berth.namespace", a.GetNamespace()), attribute.String("berth.job", a.GetJob()), attribute.String("berth.group", a.GetGroup()),
		attribute.String("berth.alloc", a.GetId()), attribute.String("berth.node", a.GetNodeName()),
	}
}

// TraceID returns the ID of an allocation's trace, which is the allocation's ID without hyphens.
func TraceID(a *berthv1.Alloc) trace.TraceID {
	id, _ := uuid.Parse(a.GetId()) // servers generate only valid IDs
	return trace.TraceID(id)
}

// Items counts spans and log records by signal and result.
var Items = prometheus.NewCounterVec(prometheus.CounterOpts{
	Name: "berth_otlp_items_total", Help: "Spans and log records by result: sent, dropped, or retried for each failed attempt.",
}, []string{"signal", "result"})
