package topology

// Prefetch does nothing.
//
// Deprecated: remove the call.
func Prefetch[T any](*T) {}

// Prefetch does nothing.
//
// Deprecated: remove the call.
func (u *Usage) Prefetch() {}
