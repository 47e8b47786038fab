// Package dns01 publishes and deletes the TXT records of ACME's DNS-01 challenges, by RFC 2136 or through a hook, and
// waits for their propagation. It changes only the given value of a name, and keeps no state. Package certificates
// calls it.
package dns01

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"strings"
	"time"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/outbound"
)

const changeTimeout = time.Minute

// Record is a TXT record, and the body of a request to a hook.
type Record struct {
	// Name is in lower case, and has a final dot.
	Name  string `json:"fqdn"`
	Value string `json:"value"`
}

// Provider changes the records of one dns block. Its operations are idempotent.
type Provider struct {
	Domain *berthv1.ACMEDomain
	// Credentials holds the items of the block's variable.
	Credentials map[string]string
}

// Present adds a record.
func (p Provider) Present(ctx context.Context, r Record) error { return p.change(ctx, r, true) }

// Cleanup deletes a record.
func (p Provider) Cleanup(ctx context.Context, r Record) error { return p.change(ctx, r, false) }

func (p Provider) change(ctx context.Context, r Record, add bool) error {
	ctx, cancel := context.WithTimeout(ctx, changeTimeout)
	defer cancel()
	switch {
	case p.Domain.GetHook() == "":
		return p.update(ctx, r, add)
	case add:
		return p.callHook(ctx, r, "/present")
	}
	return p.callHook(ctx, r, "/cleanup")
}

// callHook omits the response's body from its errors, because tenants read them.
func (p Provider) callHook(ctx context.Context, r Record, path string) error {
	client, err := outbound.Client(p.Credentials)
	if err != nil {
		return err
	}
	body, err := json.Marshal(r)
	if err != nil {
		return err
	}
	q, err := http.NewRequestWithContext(ctx, http.MethodPost, strings.TrimSuffix(p.Domain.GetHook(), "/")+path, bytes.NewReader(body))
	if err != nil {
		return err
	}
	q.Header.Set("Content-Type", "application/json")
	resp, err := client.Do(q)
	if err != nil {
		return fmt.Errorf("cannot call the hook: %w", err)
	}
	defer resp.Body.Close()
	if resp.StatusCode/100 != 2 {
		return fmt.Errorf("the hook %s responded with status %d", q.URL, resp.StatusCode)
	}
	return nil
}
