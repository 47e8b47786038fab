// Package progress shows the progress of a copy, such as an export, a restore or a download.
package progress
