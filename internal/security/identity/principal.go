// Package identity defines the principal of a call and the credentials that identify it: client
// certificates and API tokens. It makes no authorization decisions. Servers, agents and the CLI
// share it.
package identity

import (
	"context"
	"crypto/x509"
	"net/url"
	"strings"
)

// Kind is the type of a principal.
type Kind uint8

// The kinds of principals.
const (
	Anonymous Kind = iota
	Server
	Node
	Token
	Workload
)

// String returns the kind's name, such as "node".
func (k Kind) String() string {
	return [...]string{"anonymous", "server", "node", "token", "workload"}[k]
}

// Principal is an authenticated caller. The zero value is anonymous.
type Principal struct {
	Kind Kind
	// ID is the ID of the server, node, token or allocation.
	ID string
	// Name is a human-readable label. It is not unique.
	Name string
	// Namespace is set for a workload.
	Namespace string
	// Certificate is the verified client certificate of a server or node.
	Certificate *x509.Certificate
}

// String returns "anonymous" or KIND:ID.
func (p Principal) String() string {
	if p.Kind == Anonymous {
		return p.Kind.String()
	}
	return p.Kind.String() + ":" + p.ID
}

type contextKey struct{}

// NewContext returns a context that carries p.
func NewContext(ctx context.Context, p Principal) context.Context {
	return context.WithValue(ctx, contextKey{}, p)
}

// FromContext returns the principal of a call.
func FromContext(ctx context.Context) Principal {
	p, _ := ctx.Value(contextKey{}).(Principal)
	return p
}

// URI returns the URI SAN that names a server or node in its certificate.
func URI(trustDomain string, kind Kind, id string) *url.URL {
	return &url.URL{Scheme: "spiffe", Host: trustDomain, Path: "/" + kind.String() + "/" + id}
}

// FromCertificate returns the server or node that a verified certificate names. The principal is
// anonymous unless the certificate has exactly one URI SAN, in the format of URI.
func FromCertificate(cert *x509.Certificate) Principal {
	if len(cert.URIs) != 1 || cert.URIs[0].Scheme != "spiffe" {
		return Principal{}
	}
	for _, kind := range []Kind{Server, Node} {
		id, ok := strings.CutPrefix(cert.URIs[0].Path, "/"+kind.String()+"/")
		if ok && id != "" && !strings.Contains(id, "/") {
			return Principal{Kind: kind, ID: id, Name: cert.Subject.CommonName, Certificate: cert}
		}
	}
	return Principal{}
}
