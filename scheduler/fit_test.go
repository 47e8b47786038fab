package scheduler

import (
	"fmt"
	"runtime"
	"testing"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/scheduler/internal/fit"
	"github.com/berthd/berth/scheduler/topology"
)

// fitCase is a common request and a node that it fits.
type fitCase struct {
	name string
	u    *topology.Usage
	req  *fit.Request
}

func fitCases(tb testing.TB) []fitCase {
	var cases []fitCase
	cpu, gpu := fitMachine(tb, 0), fitMachine(tb, 8)
	for _, c := range []struct {
		name   string
		m      *topology.Machine
		o      options
		beside []options // existing grants; nil means one like the request
	}{
		{"simple", cpu, options{"cpu": {"100"}, "mem": {"64"}}, nil},
		{"simple/divided", cpu, options{"cpu": {"1000"}, "mem": {"2048"}}, []options{{"cpu": {"63500"}}, {"cpu": {"1000"}, "mem": {"261000"}}}},
		{"cores/divided", cpu, options{"cores": {"40"}, "mem": {"4096"}, "policy": {"restricted"}}, []options{{"cores": {"4"}}}},
		{"simple/single", cpu, options{"cpu": {"100"}, "mem": {"64"}, "policy": {"single"}}, nil},
		{"port", cpu, options{"cpu": {"100"}, "mem": {"64"}, "port": {"0"}}, nil},
		{"cores", cpu, options{"cores": {"8"}, "mem": {"4096"}, "policy": {"single"}}, nil},
		{"cores/none", cpu, options{"cores": {"8"}, "mem": {"4096"}}, nil},
		{"threads", cpu, options{"threads": {"8"}, "mem": {"4096"}, "policy": {"single"}}, nil},
		{"hugepages", cpu, options{"cores": {"8"}, "pages": {"512"}, "policy": {"single"}}, nil},
		{"cells=2", cpu, options{"cores": {"16"}, "mem": {"4096"}, "cells": {"2"}}, nil},
		{"gpu", gpu, options{"cores": {"8"}, "device": {"gpu,1"}, "policy": {"single"}, "align": {"cpu,memory,gpu"}}, nil},
		{"gpu/share", gpu, options{"cpu": {"1000"}, "device": {"gpu,1"}, "share": {"300"}}, nil},
		{"gpu/4 linked", gpu, options{"cores": {"8"}, "device": {"gpu,4"}, "link": {"nvlink"}, "policy": {"single"}, "align": {"cpu,memory,gpu"}}, nil},
		{"gpu/4", gpu, options{"cores": {"8"}, "device": {"gpu,4"}}, nil},
		{"gpu and vf", gpu, options{"cores": {"8"}, "device": {"gpu,2", "vf,2,gpu"}, "policy": {"single"}, "align": {"cpu,memory,gpu,nic"}}, nil},
	} {
		u := topology.NewUsage(c.m)
		if c.beside == nil {
			c.beside = []options{c.o}
		}
		for _, o := range c.beside {
			var x fit.Fitter
			if _, ok := x.Fit(u, askOf(tb, jobOf(tb, "other", o), o).Group.req); !ok {
				tb.Fatal(c.name, "does not fit beside others")
			}
		}
		cases = append(cases, fitCase{c.name, u, askOf(tb, jobOf(tb, "it", c.o), c.o).Group.req})
	}
	return cases
}

// fitMachine returns two cells of 32 two-thread cores. Its GPUs are linked through a switch, two
// per PCI root, and each has 8 VFs next to it.
func fitMachine(tb testing.TB, gpus int) *topology.Machine {
	f := NewFleet()
	w := world{t: &testing.T{}, f: f, nodes: map[string]*berthv1.Node{}}
	w.node("n", options{})
	for range 2 {
		w.cell("32x2", "262144", options{"pages": {"1024"}})
	}
	for i := range gpus {
		at := options{"cell": {fmt.Sprint(i / 4)}, "root": {fmt.Sprint(i / 2)}}
		w.device(fmt.Sprintf("gpu%d", i), "gpu", options{"cell": at["cell"], "root": at["root"], "nvlink": {"x"}, "shareable": {""}})
		for k := range 8 {
			w.device(fmt.Sprintf("vf%d.%d", i, k), "vf", at)
		}
	}
	w.flush()
	return f.nodes[0].usage.Machine()
}

// Common requests need no heap allocation.
func TestFitAllocatesNothing(t *testing.T) {
	for _, c := range fitCases(t) {
		var x fit.Fitter
		allocs := testing.AllocsPerRun(100, func() {
			choice, ok := x.Fit(c.u, c.req)
			if !ok {
				t.Fatal("does not fit")
			}
			c.u.Remove(&choice.Grant)
		})
		if allocs != 0 {
			t.Errorf("%s: %v allocations", c.name, allocs)
		}
	}
}

// Each op fits a request next to existing grants, and removes it again.
func BenchmarkFit(b *testing.B) {
	for _, c := range fitCases(b) {
		b.Run(c.name, func(b *testing.B) {
			var x fit.Fitter
			b.ReportAllocs()
			runtime.LockOSThread()
			defer runtime.UnlockOSThread()
			before := cpuTime()
			for b.Loop() {
				choice, ok := x.Fit(c.u, c.req)
				if !ok {
					b.Fatal("does not fit")
				}
				c.u.Remove(&choice.Grant)
			}
			b.ReportMetric(float64(cpuTime()-before)/float64(b.N), "cpu-ns/op")
		})
	}
}
