package agent

import (
	"context"
	"errors"
	"fmt"
	"sync"

	"github.com/berthd/berth/agent/internal/core/session"
)

// Run runs the agent until ctx is cancelled. Workloads keep running unless StopWorkloads was
// called first.
func (a *Agent) Run(ctx context.Context) (err error) {
	defer func() {
		if cerr := a.store.Close(); err == nil && cerr != nil {
			err = fmt.Errorf("closing the agent's store: %w", cerr)
		}
	}()
	responded := a.fingerprint(ctx)
	a.detectReboot()
	reports := session.NewReports()
	if err := a.compose(reports); err != nil {
		return err
	}
	// Stop the session before the components that it calls.
	sessionCtx, stopSession := context.WithCancel(ctx)
	defer stopSession()
	runCtx, stopRun := context.WithCancel(context.WithoutCancel(ctx))
	defer stopRun()
	a.mu.Lock()
	a.stopSession = stopSession
	a.mu.Unlock()

	stopNames := a.serveNames(ctx)
	var wg sync.WaitGroup
	a.runPeers(runCtx, &wg)
	wg.Go(func() { _ = a.runner.Run(runCtx) })
	wg.Go(func() { a.watchNetwork(runCtx) })
	wg.Go(func() { a.network.RunConfinement(runCtx, a.catalog, a.log) })
	wg.Go(func() { a.chassis.Run(runCtx) })
	wg.Go(func() { a.announcer.Controller(a.resources).Run(runCtx) })
	wg.Go(func() { a.runTenantNetworks(runCtx) })
	if a.cfg.MetricsAddress != "" {
		wg.Go(func() { a.serveMetrics(runCtx) })
	}
	if a.cfg.LogCollector != nil {
		wg.Go(func() { a.exportLogs(runCtx) })
	}
	for _, run := range []func(context.Context){a.runDevices, a.runFabric, a.runConditions, a.sampleUsage, a.runGovernor, a.runMemoryGovernor, a.trimBackupCache} {
		wg.Go(func() { run(runCtx) })
	}
	a.runStorage(runCtx, &wg)
	wg.Go(func() { a.watch(runCtx, responded) })
	wg.Go(func() { a.runner.WatchDisk(runCtx, a.setDiskPressure) })
	connected, stopConductor := a.runConductor(sessionCtx)
	err = a.client.Run(connected)
	if err == nil && ctx.Err() != nil && a.cfg.MayRestart != nil && a.cfg.MayRestart() {
		if err := a.client.AnnounceRestart(context.WithoutCancel(ctx)); err != nil {
			a.log.Warn("cannot announce the restart; the node is marked down if it misses heartbeats", "error", err)
		}
	}
	stopConductor()
	close(a.sessionDone)
	if err == nil {
		<-ctx.Done()
	}
	stopRun()
	wg.Wait()
	stopNames()
	a.closeNetwork()
	a.removeSecretsDir()
	return err
}

// StopWorkloads closes the session and stops all workloads. It returns when they have exited or
// ctx is cancelled. Call it while Run is running, and cancel Run afterwards.
func (a *Agent) StopWorkloads(ctx context.Context) error {
	a.mu.Lock()
	stop, m := a.stopSession, a.runner
	a.mu.Unlock()
	if stop == nil || m == nil {
		return nil // nothing has been started or recovered
	}
	stop()
	select {
	case <-a.sessionDone:
	case <-ctx.Done():
		return ctx.Err()
	}
	const reason = "the agent is stopping its workloads"
	if err := m.StopAllExcept(ctx, reason, a.pools.PluginJobs()); err != nil {
		return err
	}
	// CSI plugins stop last, because they detach the volumes.
	return errors.Join(a.announcer.Stop(), a.sites.Stop(ctx), a.pools.Stop(ctx), m.StopAll(ctx, reason), a.ceph.Stop(ctx))
}

// detectReboot detects whether the host has rebooted since the agent last ran.
func (a *Agent) detectReboot() {
	current, before := a.node.Load().GetBootId(), a.store.BootID()
	if current == "" || current == before {
		return
	}
	a.rebooted = before != ""
	if a.rebooted {
		a.log.Info("the host has rebooted since the agent last ran; restarting its allocations")
	}
	if err := a.store.SetBootID(current); err != nil {
		a.log.Warn("cannot store the boot ID", "error", err)
	}
}
