package translate

import (
	"regexp"
	"slices"
	"strings"
)

// Proxies that a load balancer replaces.
var (
	traefikImage    = regexp.MustCompile(`(^|/)traefik([:@]|$)`)
	traefik1Image   = regexp.MustCompile(`traefik:v?1\b`)
	FabioProgram    = regexp.MustCompile(`(^|/)fabio([:@]|-\d|$)`)
	NginxProxyImage = regexp.MustCompile(`(^|/)(jwilder|nginxproxy)/nginx-proxy([:@]|$)`)
	CompanionImage  = regexp.MustCompile(`(^|/)(acme-companion|letsencrypt-nginx-proxy-companion)([:@]|$)`)
	CaddyProxyImage = regexp.MustCompile(`(^|/)caddy-docker-proxy([:@]|$)`)

	// providerFlag matches the flags of the providers that the converted routes replace.
	providerFlag = regexp.MustCompile(`(?i)^--providers\.(docker|swarm|consulcatalog|nomad)\b`)
	// DiscoveryProvider matches those providers in flags, variables, TOML and YAML.
	DiscoveryProvider = regexp.MustCompile(`(?im)providers[._](docker|swarm|consulcatalog|nomad)|^ +(docker|swarm|consulcatalog|nomad):`)
	// ConsulKVProvider matches the provider that reads routes from Consul's keys.
	ConsulKVProvider = regexp.MustCompile(`(?im)providers[._]consul(\b|_)|^ +consul:`)
	entryPointFlag   = regexp.MustCompile(`(?i)entrypoints[._]([\w-]+)(?:[._]address=|\]\s+address *= *")([^\s"]*)`)
)

// IsTraefik reports whether an image or a command is Traefik 2 or later.
func IsTraefik(program string) bool {
	return traefikImage.MatchString(program) && !traefik1Image.MatchString(program)
}

// FileProvider returns Traefik's arguments with the file provider in place of those that discover
// routes. The entry points, middlewares and certificate resolvers stay as they are.
func (c *Converter) FileProvider(task *Block, n *Node, args []string, settings string) []string {
	c.Remark(Step, task, n, "Traefik now reads its routes from %s; convert each job or project that it served, and add the routes template that the conversion prints to this task", routesDir)
	if strings.Contains(strings.ToLower(settings), "defaultrule") {
		c.Remark(Step, task, n, "in the routes templates, a router that had no rule matches its service's name; change that rule to the result of defaultRule")
	}
	c.traefikReplacement(task, n, settings)
	hasFileProvider := slices.ContainsFunc(args, func(arg string) bool { return strings.HasPrefix(arg, "--providers.file") })
	hasConfigFile := slices.ContainsFunc(args, func(arg string) bool { return strings.HasPrefix(strings.ToLower(arg), "--configfile") })
	if hasFileProvider || hasConfigFile || !slices.ContainsFunc(args, providerFlag.MatchString) {
		c.Remark(Step, task, n, "in Traefik's configuration, remove the providers docker, swarm, consulCatalog and nomad, replace their @ suffixes with @file, "+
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
func (c *Converter) traefikReplacement(task *Block, n *Node, settings string) {
	const shown = 16
	var listeners []string
	for _, m := range entryPointFlag.FindAllStringSubmatch(settings, shown) {
		listeners = append(listeners, m[1]+" on "+m[2])
	}
	text := "a load balancer can replace Traefik if the conversion of every job that it served prints one; merge their routes, with a listener for each entry point"
	if len(listeners) > 0 {
		text += " (" + strings.Join(listeners, ", ") + ")"
	}
	if acmeEmail.MatchString(settings) && c.SuggestIssuer(settings) {
		text += "; for its ACME account, with HTTP-01 challenges, run: " + ApplyCommand(IssuerTag)
	}
	c.Remark(Info, task, n, "%s", text)
}

// NoRoutes is a routes file that only makes the file provider's directory exist.
const NoRoutes = "# Add a template for each job's routes.\n"
