package packkind

import (
	"strconv"

	"github.com/berthd/berth/internal/core/resource"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// PackRelease records a version that a project has published. Its files are in PackArchive resources.
var PackRelease = packRelease(resource.Info{
	Name: "pack_release", Description: "A version of a pack in a project's catalogue.",
	Scope: resource.Namespaced, Read: "read", Write: "submit", Disposable: true,
})

// ClusterPackRelease records a version that an operator has published to all projects.
var ClusterPackRelease = packRelease(resource.Info{
	Name: "cluster_pack_release", Description: "A version of a pack in the catalogue of all projects.",
	Scope: resource.Cluster, Read: "cluster-read", Write: "cluster-write",
})

// ClusterPackArchive holds a part of the files of a ClusterPackRelease.
var ClusterPackArchive = &resource.Kind[*berthv1.PackArchive]{
	Info: resource.Info{
		Name: "cluster_pack_archive", Description: "A part of the files of a pack in the catalogue of all projects.",
		Scope: resource.Cluster, Since: 4, Read: "cluster-read", Write: "cluster-write", ManagedBy: "berth pack",
	},
	Example: &berthv1.PackArchive{Data: "H4sI"},
}

func packRelease(info resource.Info) *resource.Kind[*berthv1.PackRelease] {
	info.Since, info.ManagedBy = 4, "berth pack"
	return &resource.Kind[*berthv1.PackRelease]{
		Info:    info,
		Example: &berthv1.PackRelease{Pack: "shop", Version: "1.2.0", Parts: 1},
		Columns: []resource.Column[*berthv1.PackRelease]{
			{Title: "pack", Value: (*berthv1.PackRelease).GetPack},
			{Title: "version", Value: (*berthv1.PackRelease).GetVersion},
			{Title: "withdrawn", Value: func(s *berthv1.PackRelease) string { return strconv.FormatBool(s.GetWithdrawn()) }},
		},
	}
}
