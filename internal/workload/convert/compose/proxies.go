package compose

import (
	"regexp"
	"slices"
	"strings"

	"github.com/berthd/berth/internal/workload/convert/translate"
)

// nginxCustomisation matches the mounts that add authentication or other directives to nginx-proxy.
var nginxCustomisation = regexp.MustCompile(`^/etc/nginx/(htpasswd|conf\.d|vhost\.d|proxy\.conf|nginx\.conf|network_internal\.conf)|nginx\.tmpl$`)

// customisesNginx reports whether a service is an nginx-proxy with directives from the user's files.
func (c *compose) customisesNginx(n *translate.Node) bool {
	return translate.NginxProxyImage.MatchString(n.Peek("image").Text()) && slices.ContainsFunc(c.mountsOf(n), func(m Mount) bool {
		return nginxCustomisation.MatchString(m.Target) && (m.kind == "bind" || strings.Contains(m.Target, "htpasswd"))
	})
}

// labelProxy describes the steps that replace the discovery of nginx-proxy or caddy-docker-proxy, and
// reports whether n is one of them.
func (c *compose) labelProxy(task *translate.Block, n *translate.Node) bool {
	switch image := n.Peek("image").Text(); {
	case c.customisesNginx(n):
		c.Note(task, n, "a load balancer cannot replace nginx-proxy's mounted configuration, which may restrict access; run plain nginx with the file that docker exec NAME cat /etc/nginx/conf.d/default.conf prints, and the services' Berth names as its upstreams")
		return false
	case translate.NginxProxyImage.MatchString(image):
		c.Remark(translate.Step, task, n, "nginx-proxy cannot see Berth's containers, so delete this group and any wait_for that names it; convert each project that sets VIRTUAL_HOST, and merge the load balancers that the conversions print, with their listeners on this group's static ports")
	case translate.CompanionImage.MatchString(image):
		c.SuggestIssuer(c.services.FlatText())
		c.Remark(translate.Step, task, n, "the load balancer that replaces nginx-proxy obtains the certificates, so delete this group and any wait_for that names it, and run: %s", translate.ApplyCommand(translate.IssuerTag))
	case translate.CaddyProxyImage.MatchString(image):
		c.Remark(translate.Step, task, n, `Caddy cannot see Berth's containers; set args = ["run", "--config", "/local/Caddyfile", "--adapter", "caddyfile"], and add a template with the destination Caddyfile `+
			"that has any file from CADDY_DOCKER_CADDYFILE_PATH and the sites that the conversions of this and the other projects print")
	default:
		return false
	}
	return true
}
