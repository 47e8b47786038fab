package configdrive

import (
	"encoding/base64"
	"fmt"
	"maps"
	"slices"
	"strings"
	"unicode"

	"github.com/berthd/berth/agent/internal/metal/order"
	"github.com/berthd/berth/packaging/systemd"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// joinScript returns a shell script that installs the agent if the image lacks it, joins the
// cluster and starts the agent. All variable text is base64-encoded, so the shell never interprets
// it.
func joinScript(join *berthv1.MetalJoin, name, token string, servers []string) (string, error) {
	var b strings.Builder
	decode := func(data []byte) string { return "echo " + base64.StdEncoding.EncodeToString(data) + " | base64 -d" }
	// The archive has one program. From a ramdisk of the last release, that is its complete berth.
	fmt.Fprintf(&b, "#!/bin/sh\nset -eu\n[ -x /usr/bin/berthd ] || dd if=/dev/disk/by-label/config-2 bs=1M skip=%d | tar -xf - -C /usr/bin\n",
		order.MaxConfigDrive>>20)
	b.WriteString("[ -x /usr/bin/berth ] || ln -s berthd /usr/bin/berth\n") // berthd also has the client's commands
	for _, unit := range []string{"berth-agent.service", "berth-workloads.service"} {
		content, err := systemd.AgentUnits.ReadFile(unit)
		if err != nil {
			return "", err
		}
		fmt.Fprintf(&b, "systemctl cat %s >/dev/null 2>&1 || %s >/etc/systemd/system/%[1]s\n", unit, decode(content))
	}
	if len(join.GetServers()) > 0 {
		servers = join.GetServers()
	}
	// The file sorts after agent-cluster.hcl, which `berth cluster join` writes.
	fmt.Fprintf(&b, "mkdir -p /etc/berth.d\n%s >/etc/berth.d/machine.hcl\n", decode([]byte(agentConfig(join, name, servers))))
	if token != "" {
		fmt.Fprintf(&b, "%s | berth cluster join -wait 10m -addr \"$(%s)\" -\n", decode([]byte(token)), decode([]byte(strings.Join(servers, ","))))
	}
	b.WriteString("systemctl daemon-reload\nsystemctl enable berth-agent\nsystemctl restart --no-block berth-agent\n")
	return b.String(), nil
}

func agentConfig(join *berthv1.MetalJoin, name string, servers []string) string {
	var b strings.Builder
	fmt.Fprintf(&b, "name = %s\n\nagent {\n  servers = [\n", quoteHCL(name))
	for _, s := range servers {
		fmt.Fprintf(&b, "    %s,\n", quoteHCL(s))
	}
	b.WriteString("  ]\n")
	if join.GetPool() != "" {
		fmt.Fprintf(&b, "  pool = %s\n", quoteHCL(join.GetPool()))
	}
	b.WriteString("  meta = {\n")
	for _, key := range slices.Sorted(maps.Keys(join.GetMeta())) {
		fmt.Fprintf(&b, "    %s = %s\n", quoteHCL(key), quoteHCL(join.GetMeta()[key]))
	}
	return b.String() + "  }\n}\n"
}

// quoteHCL returns a string literal without template sequences.
func quoteHCL(text string) string {
	var b strings.Builder
	for _, r := range text {
		if strings.ContainsRune(`"\$%`, r) || !unicode.IsPrint(r) {
			fmt.Fprintf(&b, `\U%08x`, r)
		} else {
			b.WriteRune(r)
		}
	}
	return `"` + b.String() + `"`
}
