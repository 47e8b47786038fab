// Package e2e tests the real binary through its CLI and API, with daemons on loopback and real
// tasks. It contains only tests. e2e/virtual runs a cluster in virtual time, and e2e/demo is the
// demo.
//
// Each file in testdata/script runs its own cluster. Scripts use testscript
// (https://pkg.go.dev/github.com/rogpeppe/go-internal/testscript) with the commands in
// commands_test.go. Afterwards, the jobs and daemons are stopped, and the test fails if a process,
// cgroup or mount is left behind.
//
// The tests use the berth in BERTH_BINARY and the programs next to it, or else build them. They need Linux and root, because
// the agent creates namespaces and cgroups.
package e2e
