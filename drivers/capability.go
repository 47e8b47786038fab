package drivers

import "slices"

// Has reports whether the driver declares a capability. To call the capability's methods, use As.
func (i Info) Has(c Capability) bool { return slices.Contains(i.Capabilities, c) }

// As returns d as the interface T if d supports at least one of the capabilities. d may be nil.
//
// A type assertion is not sufficient: a plugin has the methods of every capability, and several
// capabilities share one interface.
func As[T any](d Driver, anyOf ...Capability) (T, bool) {
	if impl, ok := d.(T); ok {
		info := d.Info()
		if slices.ContainsFunc(anyOf, func(c Capability) bool { return info.Has(c) || c.impliedByMethods() }) {
			return impl, true
		}
	}
	var zero T
	return zero, false
}

// impliedByMethods reports whether a driver may omit c from its Info. Agents have always called
// these capabilities without checking the declaration, and existing drivers may rely on that. A
// plugin that lacks one responds with an Unsupported error.
func (c Capability) impliedByMethods() bool {
	return c == CapSignal || c == CapExec || c == CapStats || c == CapUpdate
}
