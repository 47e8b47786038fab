// Package storage implements `berth volume` and `berth recycle`, the backups of volumes, and the warnings about data that a
// command would replace.
package storage
