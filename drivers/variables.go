package drivers

import "context"

// VariableReader reads the variables of a task's namespace.
type VariableReader interface {
	// ReadVariable returns a variable's items, which the caller must not modify, store or log.
	// The error has the kind problem.NotFound if the variable does not exist.
	ReadVariable(ctx context.Context, name string) (map[string]string, error)
}
