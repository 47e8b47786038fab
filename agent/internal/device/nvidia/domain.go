package nvidia

// NVLinkDomain returns the name of the multi-node NVLink domain that all GPUs are in, or "" if there is none. known is
// false while NVML does not answer, or no GPU has joined its fabric.
func (p *Provider) NVLinkDomain() (name string, known bool) {
	for _, g := range p.current().GPUs {
		switch {
		case g.Fault != "" || g.Fabric != "":
		case known && g.Clique != name:
			return "", true
		default:
			name, known = g.Clique, true
		}
	}
	return name, known
}
