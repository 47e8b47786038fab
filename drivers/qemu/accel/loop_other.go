//go:build !amd64 && !arm64

package accel

import "errors"

const (
	loopExit  = 0
	guestBase = 0
)

func (v *vcpu) prepare() error { return errors.New("the KVM probe does not support this architecture") }
