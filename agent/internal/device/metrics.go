package device

import "github.com/prometheus/client_golang/prometheus"

func gauge(name, help string) *prometheus.Desc {
	return prometheus.NewDesc("berth_device_"+name, help, []string{"id", "kind", "model"}, nil)
}

var (
	healthyMetric     = gauge("healthy", "1 if the device accepts new work.")
	utilizationMetric = gauge("utilization_ratio", "Fraction of time that the device was busy.")
	memoryUsedMetric  = gauge("memory_used_bytes", "Device memory in use.")
	memoryMetric      = gauge("memory_bytes", "Total device memory.")
	temperatureMetric = gauge("temperature_celsius", "Device temperature.")
	powerMetric       = gauge("power_watts", "Device power draw.")
)

// Describe implements prometheus.Collector.
func (*Manager) Describe(ch chan<- *prometheus.Desc) {
	for _, desc := range []*prometheus.Desc{healthyMetric, utilizationMetric, memoryUsedMetric, memoryMetric, temperatureMetric, powerMetric} {
		ch <- desc
	}
}

// Collect implements prometheus.Collector.
func (m *Manager) Collect(ch chan<- prometheus.Metric) {
	for _, s := range m.Stats() {
		emit := func(desc *prometheus.Desc, measured bool, value float64) {
			if measured {
				ch <- prometheus.MustNewConstMetric(desc, prometheus.GaugeValue, value, s.GetId(), s.GetKind(), s.GetModel())
			}
		}
		emit(utilizationMetric, s.UtilizationPercent != nil, float64(s.GetUtilizationPercent())/100)
		emit(memoryUsedMetric, s.MemoryUsedMib != nil, float64(s.GetMemoryUsedMib()<<20))
		emit(memoryMetric, s.GetMemoryMib() > 0, float64(s.GetMemoryMib()<<20))
		emit(temperatureMetric, s.TemperatureCelsius != nil, float64(s.GetTemperatureCelsius()))
		emit(powerMetric, s.PowerMilliwatts != nil, float64(s.GetPowerMilliwatts())/1000)
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, d := range m.devices {
		healthy := 0.0
		if d.GetHealthy() {
			healthy = 1
		}
		ch <- prometheus.MustNewConstMetric(healthyMetric, prometheus.GaugeValue, healthy, d.GetId(), d.GetKind(), d.GetModel())
	}
}
