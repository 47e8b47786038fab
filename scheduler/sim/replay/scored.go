package replay

// scored is a placer that chooses nodes by a rule. It caches scores by shape and node, because a
// placement changes only one node.
type scored struct {
	c      *cluster
	shapes []shape
	rule   rule
	cache  [][]entry // by shape, then node
}

// entry is a cached score.
type entry struct {
	version int32 // the node's version plus 1; 0 if never scored
	score   int32 // negative if the shape does not fit
	gpu     int32
}

func newScored(c *cluster, shapes []shape, r rule) *scored {
	return &scored{c: c, shapes: shapes, rule: r, cache: make([][]entry, len(shapes))}
}

func (p *scored) place(at int) (grant, bool) {
	s := &p.shapes[at]
	if p.cache[at] == nil {
		p.cache[at] = make([]entry, len(p.c.nodes))
	}
	best := int32(-1)
	var chosen int
	for i := range p.cache[at] {
		e, n := &p.cache[at][i], &p.c.nodes[i]
		if e.version != n.version+1 {
			e.version, e.score = n.version+1, -1
			if n.fits(s) {
				score, gpu := p.rule.score(n, s)
				e.score, e.gpu = int32(score), int32(gpu)
			}
		}
		if e.score > best {
			best, chosen = e.score, i
		}
	}
	if best < 0 {
		return grant{}, false
	}
	n, gpu := &p.c.nodes[chosen], int(p.cache[at][chosen].gpu)
	if gpu < 0 && s.shared() {
		gpu = n.tightest(s.milli)
	}
	g := grant{p.c.order[chosen], n.choose(s, gpu)}
	n.place(s, g.gpus)
	return g, true
}

// random picks a random node that fits, and a random GPU on it.
type random struct {
	c      *cluster
	shapes []shape
	intn   func(n int) int
	fit    []int
}

func (p *random) place(at int) (grant, bool) {
	s := &p.shapes[at]
	p.fit = p.fit[:0]
	for i := range p.c.nodes {
		if p.c.nodes[i].fits(s) {
			p.fit = append(p.fit, i)
		}
	}
	if len(p.fit) == 0 {
		return grant{}, false
	}
	chosen := p.fit[p.intn(len(p.fit))]
	n, gpu := &p.c.nodes[chosen], -1
	if s.shared() {
		p.fit = p.fit[:0]
		for i, free := range n.freeMilli {
			if int(free) >= s.milli {
				p.fit = append(p.fit, i)
			}
		}
		gpu = p.fit[p.intn(len(p.fit))]
	}
	g := grant{p.c.order[chosen], n.choose(s, gpu)}
	n.place(s, g.gpus)
	return g, true
}
