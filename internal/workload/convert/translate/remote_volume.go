package translate

import (
	"strings"
)

// RemoteVolume turns the claim b into a host volume for a filesystem that Docker's local driver mounted.
// A volume in a pool is an image file, so it would not show the files that are already on the server.
func (c *Converter) RemoteVolume(b *Block, n *Node, name, kind, options, device string) {
	b.SetText("type", "host")
	c.Once(Step, b, n, "mount the filesystem on each node that may run the job, and declare its directory as %q in host_volumes of the agent's configuration: %s", name, mountCommand(kind, options, device))
	if c.Noted[PoolTag+" "+name] {
		return
	}
	c.Noted[PoolTag+" "+name] = true
	pool, preparation := &Block{Kind: "storage_pool", Label: DNSLabel(name)}, "export it with no_root_squash"
	switch source, _ := mountSource(kind, options, device); {
	case strings.HasPrefix(kind, "nfs"):
		if filesystem := AddFilesystem(pool, "nfs", source); strings.Contains(options, "vers=3") {
			filesystem.SetList("options", []string{"vers=3"})
		}
	case kind == "cifs":
		AddFilesystem(pool, kind, source)
		pool.SetText("credentials", "default/"+pool.Label)
		preparation = "run berth var put -namespace default " + pool.Label + " user=USER password=PASSWORD"
	default:
		return
	}
	if c.Suggest(PoolTag, pool) {
		c.Remark(Info, b, n, `if no other program needs the files on the server, Berth can mount it as a pool instead: %s; run: %s && berth volume create -size SIZE -pool %s %s; copy the files to that volume, and remove type = "host"`,
			preparation, ApplyCommand(PoolTag), pool.Label, name)
	}
}
