// Package rows encodes placements and agent reports compactly. A placement takes five bytes,
// compared with about 200 as a protobuf message. Consecutive instances on one node take almost no
// additional space.
//
// Both encodings are a version byte followed by records, each starting with a type byte. Numbers
// are varints, zigzag if signed, and byte strings are length-prefixed. Records refer to earlier
// ones, so each name is written once.
//
// Readers return an error for invalid input, possibly after delivering some rows. Callers that
// cannot undo the delivered rows must call Check first.
package rows
