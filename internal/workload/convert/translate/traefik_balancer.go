package translate

import (
	"cmp"
	"go/ast"
	"go/parser"
	"go/token"
	"maps"
	"regexp"
	"slices"
	"strconv"
	"strings"
)

// entryPoints holds the ports of the entry points with conventional names.
var entryPoints = map[string]int{"web": 80, "http": 80, "websecure": 443, "web-secure": 443, "https": 443}

// traefikOptions holds the options of the HTTP routers, services or middlewares, by their names.
type traefikOptions map[string]map[string]string

// TraefikBalancer returns the routes for a service's labels. name is the host of the default rule.
func TraefikBalancer(labels map[string]string, name string) (routes []Route, ok bool) {
	all := map[string]traefikOptions{"routers": {}, "services": {}, "middlewares": {}}
	for key, value := range upgradeLabels(labels) {
		m := TraefikLabel.FindStringSubmatch(key)
		if m == nil && traefikSwitch.MatchString(key) {
			continue
		} else if m == nil || !strings.EqualFold(m[1], "http") {
			return nil, false
		}
		options := all[strings.ToLower(m[2])]
		if options[m[3]] == nil {
			options[m[3]] = map[string]string{}
		}
		options[m[3]][strings.ToLower(m[4][1:])] = traefikProvider.ReplaceAllString(value, "")
	}
	if len(all["routers"]) == 0 {
		all["routers"][name] = nil
	}
	for _, router := range SortedKeys(all["routers"]) {
		more, ok := traefikRouter(all, all["routers"][router], name)
		if routes = append(routes, more...); !ok || len(routes) > MaxRoutes {
			return nil, false
		}
	}
	return routes, true
}

var routerOption = regexp.MustCompile(`^(rule|entrypoints|service|middlewares|priority|tls|tls\.certresolver|tls\.domains\[\d\]\.(main|sans))$`)

func traefikRouter(all map[string]traefikOptions, options map[string]string, name string) (routes []Route, ok bool) {
	secure := false
	for key, value := range options {
		if !routerOption.MatchString(key) {
			return nil, false
		}
		secure = secure || strings.HasPrefix(key, "tls") && value != "false"
	}
	service, defined := all["services"][options["service"]]
	if names := SortedKeys(all["services"]); options["service"] == "" && len(names) == 1 {
		service = all["services"][names[0]]
	} else if !defined && (len(names) > 0 || cmp.Or(options["service"], name) != name) {
		return nil, false
	}
	rule := cmp.Or(options["rule"], "Host(`"+name+"`)")
	priority, _ := strconv.Atoi(options["priority"]) // 0 selects the default
	matches := ParseRule(rule)
	for _, entry := range CommaList(cmp.Or(options["entrypoints"], map[bool]string{false: "web", true: "websecure"}[secure])) {
		for _, r := range matches {
			r.Port, r.Priority, r.Timeout = entryPoints[strings.ToLower(entry)], cmp.Or(priority, len(rule)), NoTimeout
			switch {
			case r.Port == 0 || len(routes) > MaxRoutes || !r.useService(service):
				return nil, false
			case r.Port == 80 && secure: // a TLS router ignores plain requests
				continue
			case options["tls.certresolver"] != "":
				r.Security = AcmeCertificate
			case r.Port == 443:
				r.Security = OwnCertificate
			}
			for _, middleware := range CommaList(options["middlewares"]) {
				if !r.useMiddleware(all["middlewares"][middleware]) {
					return nil, false
				}
			}
			routes = append(routes, r)
		}
	}
	return routes, len(routes) > 0
}

// CommaList splits a list at commas and spaces.
func CommaList(text string) []string {
	return strings.FieldsFunc(text, func(r rune) bool { return r == ',' || r == ' ' })
}

// useService applies the options of a Traefik service, and reports whether all have an equivalent.
func (r *Route) useService(options map[string]string) bool {
	for key, value := range options {
		switch key = strings.TrimPrefix(key, "loadbalancer."); {
		case key == "server.port":
			r.Target = value
		case key == "sticky.cookie.name" || (key == "sticky" || key == "sticky.cookie") && value == "true":
			r.cookie = cmp.Or(options["loadbalancer.sticky.cookie.name"], "sticky")
		case key != "server.scheme" && key != "passhostheader" || value != "http" && value != "true":
			return false
		}
	}
	return true
}

// useMiddleware applies the options of a middleware, and reports whether all have an equivalent.
func (r *Route) useMiddleware(options map[string]string) bool {
	set := func(headers *map[string]string, name, value string) {
		if *headers == nil {
			*headers = map[string]string{}
		}
		(*headers)[name] = value
	}
	for key, value := range options {
		request, isRequest := strings.CutPrefix(key, "headers.customrequestheaders.")
		response, isResponse := strings.CutPrefix(key, "headers.customresponseheaders.")
		switch {
		case isRequest:
			set(&r.requestHeaders, request, value)
		case isResponse:
			set(&r.ResponseHeaders, response, value)
		case key == "stripprefix.prefixes" && r.NewPath == "" && r.Path != "" && strings.TrimSuffix(value, "/") == strings.TrimSuffix(r.Path, "/"):
			r.NewPath = "/"
			set(&r.requestHeaders, "x-forwarded-prefix", value)
		case key == "redirectscheme.scheme" && value == "https":
			if r.Security == plainHTTP {
				r.Redirect = map[bool]int{false: 307, true: 308}[options["redirectscheme.permanent"] == "true"]
			}
		case key != "redirectscheme.permanent" && key != "stripprefix.forceslash":
			return false
		}
	}
	return len(options) > 0
}

// ParseRule returns a route for each alternative of a rule, or nil if the rule has no equivalent.
// Traefik's rules have the syntax of Go expressions.
func ParseRule(rule string) []Route {
	const maxRule = 4096
	if len(rule) > maxRule {
		return nil
	}
	e, err := parser.ParseExpr(rule)
	if err != nil {
		return nil
	}
	return ruleRoutes(e)
}

func ruleRoutes(e ast.Expr) (routes []Route) {
	switch e := e.(type) {
	case *ast.ParenExpr:
		return ruleRoutes(e.X)
	case *ast.CallExpr:
		return matcherRoutes(e)
	case *ast.BinaryExpr:
		left, right := ruleRoutes(e.X), ruleRoutes(e.Y)
		if left == nil || right == nil || len(left)*len(right) > MaxRoutes || e.Op != token.LOR && e.Op != token.LAND {
			return nil
		} else if e.Op == token.LOR {
			return slices.Concat(left, right)
		}
		for _, a := range left {
			for _, b := range right {
				if a.Host != "" && b.Host != "" || a.Path != "" && b.Path != "" || a.Headers != nil && b.Headers != nil {
					return nil
				}
				r := Route{Host: a.Host + b.Host, Path: a.Path + b.Path, Headers: a.Headers}
				if b.Headers != nil {
					r.Headers = b.Headers
				}
				routes = append(routes, r)
			}
		}
	}
	return routes
}

func matcherRoutes(call *ast.CallExpr) (routes []Route) {
	function, ok := call.Fun.(*ast.Ident)
	if !ok {
		return nil
	}
	var args []string
	for _, arg := range call.Args {
		constant, ok := arg.(*ast.BasicLit)
		if !ok {
			return nil
		}
		text, _ := strconv.Unquote(constant.Value)
		if text == "" || strings.ContainsAny(text, "*{") {
			return nil
		}
		args = append(args, text)
	}
	if (function.Name == "Header" || function.Name == "Headers") && len(args) == 2 {
		return []Route{{Headers: map[string]string{args[0]: args[1]}}}
	}
	for _, arg := range args {
		switch function.Name {
		case "Host":
			routes = append(routes, Route{Host: arg})
		case "PathPrefix":
			routes = append(routes, Route{Path: arg})
		}
	}
	return routes
}

// upgradeLabels rewrites the labels of a Traefik 1 frontend in the later syntax.
func upgradeLabels(labels map[string]string) map[string]string {
	const router = "traefik.http.routers.frontend."
	if labels["traefik.frontend.rule"] == "" || slices.ContainsFunc(SortedKeys(labels), TraefikLabel.MatchString) {
		return labels
	}
	upgraded := maps.Clone(labels)
	for key, value := range labels {
		switch strings.ToLower(key) {
		case "traefik.frontend.rule":
			var matchers []string
			for matcher := range strings.SplitSeq(value, ";") {
				name, args, _ := strings.Cut(strings.TrimSpace(matcher), ":")
				if name == "PathPrefixStrip" {
					name, upgraded[router+"middlewares"] = "PathPrefix", "strip"
					upgraded["traefik.http.middlewares.strip.stripprefix.prefixes"] = strings.TrimSpace(args)
				}
				matchers = append(matchers, name+"(`"+strings.Join(CommaList(args), "`,`")+"`)")
			}
			upgraded[router+"rule"] = strings.Join(matchers, " && ")
		case "traefik.frontend.entrypoints":
			upgraded[router+"entrypoints"] = value
		case "traefik.port":
			upgraded["traefik.http.services.backend.loadbalancer.server.port"] = value
		case "traefik.backend":
		default:
			continue
		}
		delete(upgraded, key)
	}
	return upgraded
}

// TraefikCondition continues the step for a load balancer in place of Traefik.
const TraefikCondition = ", so it needs no routes template (it assumes that the entry points are on ports 80 and 443; routes without one get only the port for their TLS setting)"
