package template

import "errors"

// api returns the servers' HTTP endpoints.
func (r *renderState) api() (map[string]any, error) {
	if r.in.Scraper == nil {
		return nil, errors.New("the task's identity block does not set scrape")
	}
	const description = "the servers' addresses"
	k, ok := r.lookup(r.in.Scraper, description)
	if ok && len(k.GetApi().GetServers()) == 0 {
		r.recordMissing(&r.missing, description)
	}
	servers := []map[string]any{}
	for _, s := range k.GetApi().GetServers() {
		servers = append(servers, map[string]any{"name": s.GetName(), "address": s.GetAddress(), "alive": s.GetAlive()})
	}
	scheme := "http"
	if k.GetApi().GetTls() {
		scheme = "https"
	}
	return map[string]any{"scheme": scheme, "ca": k.GetApi().GetCa(), "servers": servers}, nil
}
