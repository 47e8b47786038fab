// Package prometheus embeds the alerting rules, which the monitoring pack installs.
package prometheus

import _ "embed" // for Alerts

// Alerts is the content of alerts.yml.
//
//go:embed alerts.yml
var Alerts []byte
