package cli

import (
	"runtime"
	"runtime/debug"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// BuildVersion returns the version and build information of this program.
func (a *App) BuildVersion() *berthv1.Version {
	v := &berthv1.Version{FeatureLevel: berthv1.FeatureLevel(), Version: a.Version, Go: runtime.Version(), Platform: runtime.GOOS + "/" + runtime.GOARCH}
	info, ok := debug.ReadBuildInfo()
	if !ok {
		return v
	}
	for _, s := range info.Settings {
		switch {
		case s.Key == "vcs.revision":
			v.Commit = s.Value + v.Commit
		case s.Key == "vcs.modified" && s.Value == "true":
			v.Commit += "+changes"
		}
	}
	return v
}
