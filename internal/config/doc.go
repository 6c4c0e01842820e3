// Package config parses the command line, the environment and the configuration file into a Config.
//
// Flag names, defaults, ETCD_* variables, keys and number formats of the file, the order of the
// checks, texts and exit codes are those of etcd. Parse is a function of its Input: it does not
// read variables, print or exit. The caller prints, logs and exits according to the Outcome. One
// table of settings (settings.go) is the source for parsing, the help text and
// docs/reference/configuration.md.
//
// Not here: log files (obs), listeners (web), the first members (bootstrap), and the comparison
// with the data directory (app). The package has no goroutines.
//
// # Subsystem
//
// This directory is the subsystem for settings, including TLS (tlsconf). It may import base.
package config
