// Package manual has the tests that hold the manual against the repository: its links, its length, and its table of supported SQL. They need no server.
package manual
