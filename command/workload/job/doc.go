// Package job implements `berth job`, `berth deployment` and `berth sidecar`, and the overviews `status`, `ps` and `top`.
package job
