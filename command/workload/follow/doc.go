// Package follow reports the progress of a job until it runs, finishes or fails, and streams its logs.
package follow
