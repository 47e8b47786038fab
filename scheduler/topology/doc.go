// Package topology describes a node's hardware and accounts for what is granted on it: NUMA cells
// with their cores, memory and hugepages, and devices, ports and disk. It does no I/O and imports
// only the standard library.
//
// # Units
//
// A thread is one CPU as the kernel numbers it, and a core is the threads of one physical core. A
// cell's schedulable threads are its online threads that are not reserved. Each schedulable thread
// provides 1000 millicores. An exclusive thread uses 1000 millicores, and shared CPU uses the
// granted amount. Their sum never exceeds the cell's capacity, so shared work always has enough
// non-exclusive threads to run on.
//
// Memory is in MiB and excludes hugepages, which are counted in pages of each size. A device is
// granted whole (1000) or in thousandths.
//
// # Users
//
// The FSM keeps a Usage per node to reject conflicting grants. The scheduler keeps its own Usage
// per node to choose grants from the free capacity. Agents use the package to describe their host
// and to turn grants into cpusets.
package topology
