package northbound

import "github.com/prometheus/client_golang/prometheus"

var (
	connected = prometheus.NewGauge(prometheus.GaugeOpts{
		Name: "berth_northbound_connected", Help: "1 while the leader is connected to OVN's northbound database.",
	})
	ownedRows = prometheus.NewGauge(prometheus.GaugeOpts{
		Name: "berth_northbound_rows", Help: "Rows that Berth owns in the northbound database, on the leader.",
	})
	failingOwners = prometheus.NewGauge(prometheus.GaugeOpts{
		Name: "berth_northbound_failing", Help: "Resources and ports whose rows cannot be written, on the leader.",
	})
	transactions = prometheus.NewCounter(prometheus.CounterOpts{
		Name: "berth_northbound_transactions_total", Help: "Transactions that the northbound database answered.",
	})
	operations = prometheus.NewCounter(prometheus.CounterOpts{
		Name: "berth_northbound_operations_total", Help: "Operations in those transactions.",
	})
	heldAddresses = prometheus.NewGauge(prometheus.GaugeOpts{
		Name: "berth_external_addresses", Help: "External addresses that routers and floating IPs hold, on the leader.",
	})
	waitingClaims = prometheus.NewGauge(prometheus.GaugeOpts{
		Name: "berth_external_addresses_waiting", Help: "Routers and floating IPs that wait for an external address, on the leader.",
	})
)

// Collectors returns the package's metrics.
func Collectors() []prometheus.Collector {
	return []prometheus.Collector{connected, ownedRows, failingOwners, transactions, operations, heldAddresses, waitingClaims}
}

func resetGauges() {
	for _, g := range []prometheus.Gauge{connected, ownedRows, failingOwners, heldAddresses, waitingClaims} {
		g.Set(0)
	}
}
