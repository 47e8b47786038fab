// Package trace reads recorded workloads from CSV. It identifies columns by their headers and
// ignores unknown ones. Errors name the line and the column.
//
// The package opens no files, and takes random numbers from its caller.
package trace
