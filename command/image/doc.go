// Package image implements `berth image`, which manages VM and container images.
package image
