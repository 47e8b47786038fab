// Package wake notifies a goroutine that waits on a channel of capacity 1.
package wake

// Signal notifies the receiver without blocking. Signals that the receiver has not yet seen merge into one.
func Signal(c chan<- struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}
