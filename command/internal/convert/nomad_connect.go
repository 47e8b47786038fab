package convert

import (
	"fmt"
	"strconv"
)

// upstreamImage is the image of the sidecar that stands in for Envoy.
const upstreamImage = "alpine/socat:1.8.0.0"

// connect replaces each Consul Connect upstream of a service with a sidecar, which forwards the
// upstream's local port to a random ready instance.
func (s *nomadScope) connect(service *block, n *node) {
	if n.peek("connect").peek("sidecar_service") == nil {
		return
	}
	connect := n.block("connect")
	s.once(Differs, service, connect, "Berth has no service mesh, so connections between services are not encrypted")
	s.once(Step, service, connect, "callers now connect to a service's own port; if its program listens only on 127.0.0.1, make it listen on 0.0.0.0")
	var upstreams []string
	defer func() { s.addToMesh(service, n, upstreams) }()
	s.omit(Info, service, connect.peek("sidecar_task"), "there is no Envoy task")
	for _, upstream := range connect.block("sidecar_service").block("proxy").blocks("upstreams") {
		name, port := s.str(upstream.get("destination_name")), s.str(upstream.get("local_bind_port"))
		if _, err := strconv.ParseUint(port, 10, 16); err != nil || !s.group.bridged {
			s.drop(service, upstream, "an upstream needs a local_bind_port and a bridge network")
			continue
		}
		upstreams = append(upstreams, dnsLabel(name))
		for prefix, value := range map[string]string{"IP_": loopback, "PORT_": port, "ADDR_": loopback + ":" + port} {
			s.group.upstreams["NOMAD_UPSTREAM_"+prefix+envName(name)] = value
		}
		task := s.group.out.add("task", "upstream-"+port)
		s.remark(Info, task, upstream, "socat forwards %s:%s to %s", loopback, port, dnsLabel(name))
		task.setText("driver", "container")
		task.section("lifecycle").setText("hook", "prestart")
		task.section("lifecycle").setExpr("sidecar", "true")
		task.section("config").setText("image", upstreamImage)
		task.section("config").setList("args", []string{"-t60", "TCP-LISTEN:" + port + ",bind=" + loopback + ",fork,reuseaddr", "EXEC:sh /local/forward.sh"})
		script := task.add("template", "")
		script.setText("destination", "forward.sh")
		script.setText("change_mode", "none")
		script.setText("data", fmt.Sprintf(`exec socat -t60 - "TCP:$(echo '{{ range tryService %q }}{{ .address }}:{{ .port }} {{ end }}' | xargs -n1 | shuf -n1)"`, dnsLabel(name)))
	}
}
