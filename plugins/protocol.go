package plugins

import (
	goplugin "github.com/hashicorp/go-plugin"

	"github.com/berthd/berth/drivers"
	"github.com/berthd/berth/problem"
)

// The range of plugin protocol versions that this build supports. The handshake selects the newest
// one that the agent and the plugin have in common.
const (
	minProtocol = 1
	maxProtocol = sandboxProtocol
)

// sandboxProtocol is the first version in which a task has mounts and a network namespace.
const sandboxProtocol = 2

// versions offers w under every supported protocol version. The versions differ only in added fields.
func versions(w *grpcPlugin) map[int]goplugin.PluginSet {
	sets := map[int]goplugin.PluginSet{}
	for v := minProtocol; v <= maxProtocol; v++ {
		sets[v] = goplugin.PluginSet{pluginName: w}
	}
	return sets
}

// linkFor returns the connection to the plugin. It fails if the plugin's protocol version is too
// old to carry the task's mounts or network namespace.
func (p *Plugin) linkFor(t *drivers.Task) (*link, error) {
	l, err := p.current()
	if err != nil || l.protocol >= sandboxProtocol || len(t.Mounts) == 0 && t.Network.Namespace == "" {
		return l, err
	}
	return nil, problem.New(problem.Unsupported, "plugin."+p.cfg.Name,
		"the task has mounts or a network namespace, which need plugin protocol %d, but the plugin speaks protocol %d", sandboxProtocol, l.protocol).
		WithRemedy("rebuild the plugin with this version of Berth and restart its process")
}
