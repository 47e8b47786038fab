package resource

import (
	"strconv"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// Pack records an installed pack. Users cannot write it, because another user's rollback or
// uninstall acts on the objects that it lists.
var Pack = &Kind[*berthv1.InstalledPack]{
	Info: Info{
		Name: "pack", Description: "An installed pack, with its history and the objects that it owns.",
		Scope: Namespaced, Since: 3, Read: "read", Write: "submit", ManagedBy: "berth pack",
	},
	Example: &berthv1.InstalledPack{Pack: "postgresql", State: "deployed", Members: []string{"job/default/orders"}},
	Columns: []Column[*berthv1.InstalledPack]{
		{"pack", (*berthv1.InstalledPack).GetPack},
		{"state", (*berthv1.InstalledPack).GetState},
		{"members", func(s *berthv1.InstalledPack) string { return strconv.Itoa(len(s.GetMembers())) }},
	},
}

// PackArchive holds a part of a revision of a Pack. Its name is INSTALLATION-REVISION-PART.
var PackArchive = &Kind[*berthv1.PackArchive]{
	Info: Info{
		Name: "pack_archive", Description: "A part of the files and values of an installed pack's revision.",
		Scope: Namespaced, Since: 3, Read: "read", Write: "submit", ManagedBy: "berth pack",
	},
	Example: &berthv1.PackArchive{Data: "H4sI"},
}
