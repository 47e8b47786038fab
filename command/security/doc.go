// Package security implements `berth project`, `berth namespace` and `berth var`.
package security
