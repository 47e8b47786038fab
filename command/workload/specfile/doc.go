// Package specfile reads job specs for commands, and implements those that only read or write spec files.
package specfile
