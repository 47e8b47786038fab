// Package vm implements `berth vm`, and the verbs for VMs that `berth alloc` and `berth backup` share with it.
package vm
