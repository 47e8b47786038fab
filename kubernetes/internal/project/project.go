// Package project connects to the Berth project that a Kubernetes cluster runs in.
package project

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/berthd/berth/client"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// Credentials are the items of the variable that the pack's value "credentials" names.
type Credentials struct {
	Address string `json:"address"`
	Token   string `json:"token"`
	// CA is the cluster's CA certificate in PEM form. Without it, the connection has no TLS.
	CA string `json:"ca"`
}

// Connect returns a client of a namespace. It refuses a token that can change anything outside that namespace.
func Connect(ctx context.Context, namespace string, c Credentials) (*client.Client, error) {
	if c.Address == "" {
		return nil, errors.New(`the credentials lack the item "address", with the servers' addresses`)
	}
	cfg := client.Config{Address: strings.TrimSpace(c.Address), Token: strings.TrimSpace(c.Token), Namespace: namespace}
	if c.CA != "" {
		cfg.TLS = &tls.Config{RootCAs: x509.NewCertPool(), MinVersion: tls.VersionTLS12}
		if !cfg.TLS.RootCAs.AppendCertsFromPEM([]byte(c.CA)) {
			return nil, errors.New(`the item "ca" of the credentials is not a certificate in PEM form`)
		}
	}
	api, err := client.New(cfg)
	if err != nil {
		return nil, err
	}
	caller, err := api.Auth.GetCaller(ctx, &berthv1.GetCallerRequest{})
	if err == nil {
		err = checkCaller(caller, namespace)
	}
	if err != nil {
		api.Close()
		return nil, err
	}
	return api, nil
}

func checkCaller(caller *berthv1.Caller, namespace string) error {
	if caller.GetMode() == "off" || caller.GetKind() == "anonymous" && caller.GetMode() == "permissive" {
		return nil // there is no access control
	}
	refuse := func(format string, args ...any) error {
		return fmt.Errorf("the token %s; create one with: berth project service-account create -n %s NAME", fmt.Sprintf(format, args...), namespace)
	}
	for _, capability := range caller.GetPermissions().GetCluster() {
		if capability != "cluster-read" {
			return refuse("has the cluster capability %s, but must be limited to the project", capability)
		}
	}
	var granted []string
	for _, rule := range caller.GetPermissions().GetNamespaces() {
		if rule.GetName() != namespace {
			return refuse("has access to the namespace %q, but must be limited to the project", rule.GetName())
		}
		granted = append(granted, rule.GetCapabilities()...)
	}
	for _, capability := range []string{"submit", "storage", "network"} {
		if !slices.Contains(granted, capability) {
			return refuse("lacks the capability %s", capability)
		}
	}
	return nil
}

// Network returns the tenant network of a job, and its security groups there.
func Network(ctx context.Context, api *client.Client, name string) (network string, groups []string, err error) {
	job, err := api.Jobs.GetJob(ctx, &berthv1.GetJobRequest{Job: name})
	if err != nil {
		return "", nil, err
	}
	for _, g := range job.GetGroups() {
		if attachments := g.GetNetwork().GetAttachments(); len(attachments) > 0 {
			return attachments[0].GetNetwork(), attachments[0].GetSecurityGroups(), nil
		}
	}
	return "", nil, errors.New("node pools need a tenant network; install the pack in a project that has one, or set network")
}

// List returns the resources of a kind whose names have a prefix.
func List(ctx context.Context, api *client.Client, kind, prefix string) ([]*berthv1.Resource, error) {
	var all []*berthv1.Resource
	// Callers act on a resource's absence, so a deposed leader must not answer.
	for q := (&berthv1.ListResourcesRequest{Kind: kind, Prefix: prefix, Consistent: true}); ; {
		page, err := api.Resources.ListResources(ctx, q)
		if err != nil {
			return nil, err
		}
		all = append(all, page.GetResources()...)
		if q.PageToken = page.GetNextPageToken(); q.GetPageToken() == "" {
			return all, nil
		}
	}
}
