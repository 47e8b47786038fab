package berthv1

import "cmp"

// NetworkMode returns the group's network mode, with the default applied.
func (x *Group) NetworkMode() string { return cmp.Or(x.GetNetwork().GetMode(), "host") }
