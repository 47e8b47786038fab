package haproxy

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/berthd/berth/internal/traffic/traffickind"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

func (r *renderer) setHeaders(keyword string, headers map[string]string) {
	for _, name := range slices.Sorted(maps.Keys(headers)) {
		if headers[name] == "" {
			r.line("%s del-header %s", keyword, r.name(name))
		} else {
			r.line("%s set-header %s %s", keyword, r.name(name), r.slotValue(headers[name]))
		}
	}
}

// stickyCookie stores the server's name in a cookie. HAProxy's own cookies do not work for servers
// that the runtime API adds.
func (r *renderer) stickyCookie(l *berthv1.Listener, route *berthv1.Route) {
	name, attributes := r.name(route.GetStickyCookie()), "; HttpOnly; SameSite=Lax"
	if l.GetTls() != nil {
		attributes += "; Secure"
	}
	path := cmp.Or(pathPrefix(route), "/")
	if route.GetPathType() == traffickind.PathRegex || strings.Contains(path, ";") { // not allowed in an attribute
		path = "/"
	}
	r.line("use-server %%[var(txn.sticky)] if { var(txn.sticky) -m found }")
	r.line("http-response add-header set-cookie %s=%%s%s unless { srv_name,strcmp(txn.sticky) eq 0 }", name, r.slotValue("; Path="+path+attributes))
}

// replacePrefix replaces the part of the path that the route matches, unless replacement is empty.
func (r *renderer) replacePrefix(route *berthv1.Route, replacement string) {
	if replacement == "" {
		return
	}
	if !traffickind.MatchesPrefix(route) {
		r.line("http-request set-path %s", r.slotValue(replacement))
		return
	}
	r.line(`http-request set-var(txn.rest) 'path,regsub("^(?:/[^/]*){%d}",)'`, strings.Count(pathPrefix(route), "/"))
	r.line("http-request set-path %s", r.slotValue(replacement))
	r.line("http-request set-path %s%%[var(txn.rest)] if { var(txn.rest) -m len gt 0 }", r.slotValue(strings.TrimSuffix(replacement, "/")))
}

func (r *renderer) redirect(l *berthv1.Listener, route *berthv1.Route) {
	to := route.GetRedirect()
	if to.GetHost() == "" {
		r.line(`http-request return status 400 content-type text/plain string "The request has no Host header.\n" unless { req.fhdr(host) -m len gt 0 }`)
	}
	r.replacePrefix(route, to.GetPath())
	r.line("http-request set-var(txn.name) 'req.fhdr(host),regsub(:[0-9]*$,)'")
	host, port, target := cmp.Or(r.slotValue(to.GetHost()), "%[var(txn.name)]"), "", cmp.Or(to.GetScheme(), scheme(l))
	switch {
	case to.GetPort() == 0 && target == scheme(l):
		r.line("http-request set-var(txn.port) 'req.fhdr(host),regsub(^.*:,:)' if { req.fhdr(host) -m reg :[0-9]+$ }")
		port = "%[var(txn.port)]"
	case to.GetPort() != 0 && to.GetPort() != map[string]uint32{"http": 80, "https": 443}[target]:
		port = r.slotValue(fmt.Sprint(":", to.GetPort()))
	}
	if trustsHeaders(l) && to.GetScheme() == "" {
		r.line("http-request redirect code %d location https://%s%s%%[pathq] if %s { req.hdr(x-forwarded-proto) -i https }", to.GetStatus(), host, port, isProxied)
	}
	r.line("http-request redirect code %d location %s://%s%s%%[pathq]", to.GetStatus(), r.value(target), host, port)
}
