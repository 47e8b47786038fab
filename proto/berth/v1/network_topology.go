package berthv1

import "cmp"

// The levels of the network's topology, from the smallest domain to the largest.
const (
	LevelNVLink = "nvlink"
	LevelSwitch = "switch"
	LevelSpine  = "spine"
	LevelZone   = "zone"
)

// TopologyLevels lists the levels from the smallest domain to the largest.
var TopologyLevels = [...]string{LevelNVLink, LevelSwitch, LevelSpine, LevelZone}

// At returns the name of the place's domain at a level, or "".
func (x *NodePlace) At(level string) string {
	switch level {
	case LevelNVLink:
		return x.GetNvlink()
	case LevelSwitch:
		return x.GetSwitch()
	case LevelSpine:
		return x.GetSpine()
	case LevelZone:
		return x.GetZone()
	}
	return ""
}

// DomainAt returns the name of the node's domain at a level, or "". The operator's place overrides the label
// meta.LEVEL, which overrides the discovered attribute node.LEVEL. A rack stands in for an unknown switch.
func (x *Node) DomainAt(level string) string {
	name := cmp.Or(x.GetOperatorPlace().At(level), x.GetMeta()[level], x.GetAttributes()["node."+level])
	if name != "" || level != LevelSwitch {
		return name
	}
	if zone := x.DomainAt(LevelZone); zone != "" && x.Rack() != "" { // zones may number their racks alike
		return zone + "/" + x.Rack()
	}
	return x.Rack()
}

// Place returns the node's place in the network.
func (x *Node) Place() *NodePlace {
	return &NodePlace{Nvlink: x.DomainAt(LevelNVLink), Switch: x.DomainAt(LevelSwitch), Spine: x.DomainAt(LevelSpine), Zone: x.DomainAt(LevelZone)}
}
