package resource

import berthv1 "github.com/berthd/berth/proto/berth/v1"

// Router is the kind "router".
var Router = &Kind[*berthv1.Router]{
	Info: Info{
		Name: "router", Description: "Connects networks to each other and to the outside.",
		Scope: Namespaced, Since: 3, Read: "read", Write: "network", Controllers: []string{"router"},
	},
	Example: &berthv1.Router{},
}
