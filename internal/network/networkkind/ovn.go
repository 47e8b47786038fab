package networkkind

import (
	"cmp"
	"fmt"
	"strings"

	"github.com/berthd/berth/internal/core/resource"
	"github.com/berthd/berth/internal/network/tenantnet"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// OVN is the kind "ovn".
var OVN = &resource.Kind[*berthv1.OVN]{
	Info: resource.Info{
		Name: "ovn", Description: "Enables tenant networks.",
		Scope: resource.Cluster, FixedName: "default", Since: 3, Read: "cluster-read", Write: "cluster-write", Controllers: []string{"ovn"},
		Trusts:  []string{"external.credentials/"},
		Feature: "tenant networks", EnabledBy: "berth network enable",
	},
	Example:   &berthv1.OVN{UnderlayMtu: 1500},
	Validate:  validateOVN,
	Variables: func(o *berthv1.OVN) []resource.Variable { return resource.Credentials(o.GetExternal()) },
	Columns: []resource.Column[*berthv1.OVN]{
		{Title: "databases", Value: func(o *berthv1.OVN) string { return cmp.Or(resource.Join(o.GetExternal().GetNorthbound()), "managed") }},
		{Title: "datapath", Value: (*berthv1.OVN).GetDatapath},
		{Title: "underlay mtu", Value: func(o *berthv1.OVN) string { return fmt.Sprint(o.GetUnderlayMtu()) }},
	},
}

// NeedsOVN keeps tenant networks enabled while a resource exists.
var NeedsOVN = resource.Ref{Kind: "ovn", Name: "default"}

var databaseAddress = resource.Pattern(`^((ssl|tcp):([A-Za-z0-9][A-Za-z0-9.-]{0,252}|\[[0-9A-Fa-f:.]{2,45}\]):[1-9][0-9]{0,4}|unix:/[^\x00-\x20,]{1,255})$`)

func validateOVN(o *berthv1.OVN) error {
	external := o.GetExternal()
	if text := external.GetCredentials(); text != "" {
		if namespace, name, _ := strings.Cut(text, "/"); !tenantnet.IsNamespace(namespace) || name == "" {
			return resource.Invalid("external.credentials", "invalid variable %.80q", text).WithRemedy(`use "NAMESPACE/NAME"`)
		}
	}
	check := func(text string) error {
		if !databaseAddress.MatchString(text) {
			return fmt.Errorf("invalid database address %.80q", text)
		}
		if strings.HasPrefix(text, "ssl:") && external.GetCredentials() == "" {
			return fmt.Errorf("%s needs credentials", text)
		}
		return nil
	}
	const remedy = `use "ssl:HOST:PORT" with credentials, "tcp:HOST:PORT" or "unix:/PATH"`
	return resource.CheckList("external.northbound", external.GetNorthbound(), 9, remedy, check)
}

func admitOVN(a resource.Admission, o *berthv1.OVN) error {
	limit := tenantnet.MTU(nil, o)
	for r := range a.Others(Network.Name, a.Ref) {
		if mtu := r.GetSpec().GetFields()["mtu"].GetNumberValue(); physicalOf(r) == nil && mtu > float64(limit) {
			return resource.Conflict("underlay_mtu", "%s has an MTU of %.0f, but this underlay allows only %d", a.Describe(r), mtu, limit)
		}
	}
	return nil
}
