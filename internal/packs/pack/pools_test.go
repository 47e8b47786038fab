package pack

import (
	"slices"
	"testing"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

func renderBuiltin(t *testing.T, name string, values map[string]string) *Rendered {
	t.Helper()
	p, err := Builtin(name)
	if err != nil {
		t.Fatal(err)
	}
	r, err := p.Render(Input{Name: "db", Values: values})
	if err != nil {
		t.Fatalf("%s: %v", name, err)
	}
	return r
}

func TestReplicatedStoresKeepLocalDisks(t *testing.T) {
	for _, name := range []string{"etcd", "kafka", "mariadb", "mongodb", "postgresql", "rabbitmq", "redis", "rocketmq", "zookeeper"} {
		for _, c := range []struct{ replicas, pool, want string }{{"1", "", ""}, {"3", "", "local"}, {"3", "fast", "fast"}} {
			r := renderBuiltin(t, name, map[string]string{"replicas": c.replicas, "pool": c.pool})
			spec, _ := r.InstanceVolume("db-data")
			if spec == nil || spec.GetPool() != c.want {
				t.Errorf("%s with %s members and the pool %q: got the volume %v, want one in the pool %q", name, c.replicas, c.pool, spec, c.want)
			}
		}
	}
}

func TestArchivesAvoidTheMembers(t *testing.T) {
	for name, job := range map[string]string{"postgresql": "db-archive", "mariadb": "db-backup"} {
		g := renderBuiltin(t, name, nil).Job(job).GetGroups()[0]
		if !slices.ContainsFunc(g.GetAffinities(), func(a *berthv1.Affinity) bool {
			return a.GetAttribute() == "node.id" && a.GetOperator() == "distinct_property" && a.GetAmong() == "db" && a.GetWeight() > 0
		}) {
			t.Errorf("%s: the job %s has the affinities %v", name, job, g.GetAffinities())
		}
	}
}
