package convert

import (
	"strings"
)

// remoteVolume makes the claim b a host volume for a filesystem that Docker's local driver mounted.
// A volume in a pool is an image file, so it would not show the files that are already on the server.
func (c *converter) remoteVolume(b *block, n *node, name, kind, options, device string) {
	b.setText("type", "host")
	c.once(Step, b, n, "mount the filesystem on each node that may run the job, and declare its directory as %q in host_volumes of the agent's configuration: %s", name, mountCommand(kind, options, device))
	if c.noted[poolTag+" "+name] {
		return
	}
	c.noted[poolTag+" "+name] = true
	pool, preparation := &block{kind: "storage_pool", label: dnsLabel(name)}, "export it with no_root_squash"
	switch source, _ := mountSource(kind, options, device); {
	case strings.HasPrefix(kind, "nfs"):
		if filesystem := addFilesystem(pool, "nfs", source); strings.Contains(options, "vers=3") {
			filesystem.setList("options", []string{"vers=3"})
		}
	case kind == "cifs":
		addFilesystem(pool, kind, source)
		pool.setText("credentials", "default/"+pool.label)
		preparation = "run berth var put -namespace default " + pool.label + " user=USER password=PASSWORD"
	default:
		return
	}
	if c.suggest(poolTag, pool) {
		c.remark(Info, b, n, `if no other program needs the files on the server, Berth can mount it as a pool instead: %s; run: %s && berth volume create -size SIZE -pool %s %s; copy the files to that volume, and remove type = "host"`,
			preparation, applyCommand(poolTag), pool.label, name)
	}
}
