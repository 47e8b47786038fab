package convert

import (
	"cmp"
	"regexp"
	"slices"
	"strings"
)

// This file converts the proxies that discover their routes through Docker, Consul or Nomad.

var (
	traefikImage    = regexp.MustCompile(`(^|/)traefik([:@]|$)`)
	traefik1Image   = regexp.MustCompile(`traefik:v?1\b`)
	fabioProgram    = regexp.MustCompile(`(^|/)fabio([:@]|-\d|$)`)
	nginxProxyImage = regexp.MustCompile(`(^|/)(jwilder|nginxproxy)/nginx-proxy([:@]|$)`)
	companionImage  = regexp.MustCompile(`(^|/)(acme-companion|letsencrypt-nginx-proxy-companion)([:@]|$)`)
	caddyProxyImage = regexp.MustCompile(`(^|/)caddy-docker-proxy([:@]|$)`)

	// providerFlag matches the flags of the providers that the converted routes replace.
	providerFlag = regexp.MustCompile(`(?i)^--providers\.(docker|swarm|consulcatalog|nomad)\b`)
	// discoveryProvider matches those providers in flags, variables, TOML and YAML.
	discoveryProvider = regexp.MustCompile(`(?im)providers[._](docker|swarm|consulcatalog|nomad)|^ +(docker|swarm|consulcatalog|nomad):`)
	// consulKVProvider matches the provider that reads routes from Consul's keys.
	consulKVProvider = regexp.MustCompile(`(?im)providers[._]consul(\b|_)|^ +consul:`)
	entryPointFlag   = regexp.MustCompile(`(?i)entrypoints[._]([\w-]+)(?:[._]address=|\]\s+address *= *")([^\s"]*)`)
)

// isTraefik reports whether an image or a command is Traefik 2 or later.
func isTraefik(program string) bool {
	return traefikImage.MatchString(program) && !traefik1Image.MatchString(program)
}

// fileProvider returns Traefik's arguments with the file provider in place of those that discover
// routes. The entry points, middlewares and certificate resolvers stay as they are.
func (c *converter) fileProvider(task *block, n *node, args []string, settings string) []string {
	c.remark(Step, task, n, "Traefik now reads its routes from %s; convert each job or project that it served, and add the routes template that the conversion prints to this task", routesDir)
	if strings.Contains(strings.ToLower(settings), "defaultrule") {
		c.remark(Step, task, n, "in the routes templates, a router that had no rule matches its service's name; change that rule to the result of defaultRule")
	}
	c.traefikReplacement(task, n, settings)
	hasFileProvider := slices.ContainsFunc(args, func(arg string) bool { return strings.HasPrefix(arg, "--providers.file") })
	hasConfigFile := slices.ContainsFunc(args, func(arg string) bool { return strings.HasPrefix(strings.ToLower(arg), "--configfile") })
	if hasFileProvider || hasConfigFile || !slices.ContainsFunc(args, providerFlag.MatchString) {
		c.remark(Step, task, n, "in Traefik's configuration, remove the providers docker, swarm, consulCatalog and nomad, replace their @ suffixes with @file, "+
			"set providers.file.directory to %s in place of any filename, and write or mount any other dynamic configuration there", routesDir)
		return args
	}
	args = slices.DeleteFunc(args, providerFlag.MatchString)
	for i, arg := range args {
		args[i] = traefikProvider.ReplaceAllString(arg, "@file")
	}
	return append(args, "--providers.file.directory="+routesDir)
}

// traefikReplacement describes the settings for a load balancer in place of Traefik.
func (c *converter) traefikReplacement(task *block, n *node, settings string) {
	const shown = 16
	var listeners []string
	for _, m := range entryPointFlag.FindAllStringSubmatch(settings, shown) {
		listeners = append(listeners, m[1]+" on "+m[2])
	}
	text := "a load balancer can replace Traefik if the conversion of every job that it served prints one; merge their routes, with a listener for each entry point"
	if len(listeners) > 0 {
		text += " (" + strings.Join(listeners, ", ") + ")"
	}
	if acmeEmail.MatchString(settings) && c.suggestIssuer(settings) {
		text += "; for its ACME account, with HTTP-01 challenges, run: " + applyCommand(issuerTag)
	}
	c.remark(Info, task, n, "%s", text)
}

// noRoutes is a routes file that only makes the file provider's directory exist.
const noRoutes = "# Add a template for each job's routes.\n"

// program returns the image or the command of the task.
func (s *nomadScope) program() string {
	config := s.task.peek("config")
	return s.withKnownValues(cmp.Or(config.peek("image"), config.peek("command")).text())
}

var (
	fabioAddress    = regexp.MustCompile(`(?im)^[^#\n]*?proxy[._]addr(?:\nargs)? *[= ] *(\S+)`)
	fabioRestricted = regexp.MustCompile(`(?i)proxy[._]auth|clientca|registry[._]consul[._](kvpath|tagprefix)`)
	fabioBackend    = regexp.MustCompile(`(?i)registry[._]backend(\nargs)?[ =]+(file|static|custom)`)
)

// surveyProxy records whether the task is a proxy whose discovery a step replaces.
func (s *nomadScope) surveyProxy() {
	switch program := s.program(); {
	case isTraefik(program):
		settings := s.task.flatText()
		elsewhere := !strings.Contains(strings.ToLower(settings), "providers") // in a file that is not in the job
		s.replacesDiscovery = (elsewhere || discoveryProvider.MatchString(settings)) && !consulKVProvider.MatchString(settings)
	case fabioProgram.MatchString(program):
		s.replacesDiscovery = !fabioBackend.MatchString(s.task.flatText())
	}
}

// proxyArgs returns the arguments of a task, which change if it is a proxy that discovers its routes.
func (s *nomadScope) proxyArgs(task *block, args []string) []string {
	if !s.replacesDiscovery {
		return args
	}
	settings := s.withKnownValues(s.task.flatText())
	if isTraefik(s.program()) {
		if identity := s.task.peek("identity"); identity.peek("aud") == nil {
			s.omit(Info, task, identity, "Traefik no longer calls Nomad's API")
		}
		addRoutes(task, "empty", noRoutes)
		return s.fileProvider(task, s.task, args, settings)
	}
	s.remark(Step, task, s.task, "Fabio cannot see Berth's services, so do not run this task; convert each job that has urlprefix- tags, merge the load balancers that the conversions print, "+
		"and give that one a listener for each port of proxy.addr (%s); a port with a certificate source needs a tls block with secrets; berth get load_balancer shows the routes in place of Fabio's UI",
		cmp.Or(submatch(fabioAddress, settings), ":9999"))
	if fabioRestricted.MatchString(settings) {
		s.note(task, s.task, "a load balancer has no authentication, client certificates or routes from Consul's keys, and only tags with the prefix urlprefix- are converted")
	}
	return args
}

// nginxCustomisation matches the mounts that add authentication or other directives to nginx-proxy.
var nginxCustomisation = regexp.MustCompile(`^/etc/nginx/(htpasswd|conf\.d|vhost\.d|proxy\.conf|nginx\.conf|network_internal\.conf)|nginx\.tmpl$`)

// customisesNginx reports whether a service is an nginx-proxy with directives from the user's files.
func (c *compose) customisesNginx(n *node) bool {
	return nginxProxyImage.MatchString(n.peek("image").text()) && slices.ContainsFunc(c.mountsOf(n), func(m composeMount) bool {
		return nginxCustomisation.MatchString(m.target) && (m.kind == "bind" || strings.Contains(m.target, "htpasswd"))
	})
}

// labelProxy describes the steps that replace the discovery of nginx-proxy or caddy-docker-proxy, and
// reports whether n is one of them.
func (c *compose) labelProxy(task *block, n *node) bool {
	switch image := n.peek("image").text(); {
	case c.customisesNginx(n):
		c.note(task, n, "a load balancer cannot replace nginx-proxy's mounted configuration, which may restrict access; run plain nginx with the file that docker exec NAME cat /etc/nginx/conf.d/default.conf prints, and the services' Berth names as its upstreams")
		return false
	case nginxProxyImage.MatchString(image):
		c.remark(Step, task, n, "nginx-proxy cannot see Berth's containers, so delete this group and any wait_for that names it; convert each project that sets VIRTUAL_HOST, and merge the load balancers that the conversions print, with their listeners on this group's static ports")
	case companionImage.MatchString(image):
		c.suggestIssuer(c.services.flatText())
		c.remark(Step, task, n, "the load balancer that replaces nginx-proxy obtains the certificates, so delete this group and any wait_for that names it, and run: %s", applyCommand(issuerTag))
	case caddyProxyImage.MatchString(image):
		c.remark(Step, task, n, `Caddy cannot see Berth's containers; set args = ["run", "--config", "/local/Caddyfile", "--adapter", "caddyfile"], and add a template with the destination Caddyfile `+
			"that has any file from CADDY_DOCKER_CADDYFILE_PATH and the sites that the conversions of this and the other projects print")
	default:
		return false
	}
	return true
}
