package packs

import (
	"cmp"
	"context"
	"crypto/tls"
	"fmt"
	"slices"
	"time"

	"github.com/berthd/berth/internal/packs/pack"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// checkCertificate validates the variable with the user's own certificate, which would otherwise stop the members.
func (d *deployment) checkCertificate(ctx context.Context) error {
	name := d.result.Manifest().GetStore().GetCertificate()
	if name == "" && slices.Contains(d.result.Manifest().GetInclude(), "tls") {
		name = pack.Text(d.result.Effective["tls_certificate"])
	}
	if err := d.checkCertificateChange(ctx); err != nil || name == "" {
		return err
	}
	v, err := d.api.Variables.GetVariable(ctx, &berthv1.GetVariableRequest{Namespace: d.namespace, Name: name})
	if err != nil && !problem.Is(err, problem.NotFound) {
		return err
	}
	if err == nil {
		// An expired certificate must not keep a store down.
		err = checkKeyPair(v.GetItems(), time.Now(), d.q.GetOperation() == opStart || d.q.GetOperation() == opRollback)
	}
	if err == nil {
		return nil
	}
	return problem.New(problem.Invalid, "values.tls_certificate", "cannot use the variable %q: %s", name, problem.From(err).Reason).
		WithRemedy("run %s %s cert=@CHAIN.pem key=@KEY.pem", problem.Command("berth var put"), name)
}

// checkCertificateChange refuses a rollout between members with the user's certificate and members of a version
// without a store block, which trust only the installation's own CA.
func (d *deployment) checkCertificateChange(ctx context.Context) error {
	if current := d.deployed(ctx); current != nil && mixesCertificates(current, d.result) && !d.isDown(ctx, current.Job(d.name)) {
		return problem.New(problem.Conflict, "values.tls_certificate", "members of the older version of the pack would reject the certificate during the rollout").
			WithRemedy("change the pack's version while tls_certificate is unset")
	}
	return nil
}

func mixesCertificates(from, to *pack.Rendered) bool {
	a, b := from.Manifest().GetStore(), to.Manifest().GetStore()
	_, count := from.InstanceVolume(from.Name + "-" + cmp.Or(a, b).GetVolume())
	return (a == nil) != (b == nil) && cmp.Or(a, b).GetCertificate() != "" && count > 1
}

func checkKeyPair(items map[string]string, now time.Time, anyDate bool) error {
	pair, err := tls.X509KeyPair([]byte(items["cert"]), []byte(items["key"]))
	if err == nil && !anyDate && (now.After(pair.Leaf.NotAfter) || now.Before(pair.Leaf.NotBefore)) {
		err = fmt.Errorf("the certificate is valid only from %s to %s", pair.Leaf.NotBefore.Format(time.RFC3339), pair.Leaf.NotAfter.Format(time.RFC3339))
	}
	if err != nil {
		return problem.New(problem.Invalid, "", "%w", err)
	}
	return nil
}
