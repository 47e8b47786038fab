// Package resourcetest registers kinds that use every feature of a declaration. Only tests import it.
package resourcetest

import (
	_ "github.com/berthd/berth/internal/core/kinds" // registers the kinds
	"github.com/berthd/berth/internal/core/resource"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// Controller is the controller of Widget.
const Controller = "widgets"

// Widget is namespaced and has a controller. It borrows a message: a widget refers to the widgets
// that its searches name, and to the pools that its servers name. Jobs use one through the meta key
// "widget".
var Widget = &resource.Kind[*berthv1.NetworkDNS]{
	Info: resource.Info{
		Name: "widget", Description: "A test kind.", Scope: resource.Namespaced, Since: 3, Read: "read", Write: "storage",
		Controllers: []string{Controller}, UsedBy: usedBy("widget"),
	},
	Example: &berthv1.NetworkDNS{Options: []string{"round"}},
	Refs: func(w *berthv1.NetworkDNS) (refs []resource.Ref) {
		for _, name := range w.GetSearches() {
			refs = append(refs, resource.Ref{Kind: "widget", Name: name})
		}
		for _, name := range w.GetServers() {
			refs = append(refs, resource.Ref{Kind: "widget_pool", Name: name})
		}
		return refs
	},
}

// Pool belongs to the cluster. Jobs use one through the meta key "widget_pool".
var Pool = &resource.Kind[*berthv1.NetworkDNS]{
	Info: resource.Info{
		Name: "widget_pool", Description: "A test kind.", Scope: resource.Cluster, Since: 3, Read: "cluster-read", Write: "cluster-write",
		Persistent: true, UsedBy: usedBy("widget_pool"),
	},
	Example: &berthv1.NetworkDNS{Options: []string{"deep"}},
}

func usedBy(key string) func(*berthv1.Job) []string {
	return func(job *berthv1.Job) []string {
		if name := job.GetMeta()[key]; name != "" {
			return []string{name}
		}
		return nil
	}
}

func init() { resource.Register(Widget, Pool) }
