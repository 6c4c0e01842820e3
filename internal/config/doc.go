// Package config parses the command line, the environment and the configuration file into a Config.
//
// Flag names, defaults, ETCD_* variables, the file's keys and number formats, the order of the
// checks, error messages and exit codes all match etcd. [Parse] depends only on its [Input]: it does
// not read the process environment, print or exit. Instead it returns an [Outcome] that tells the
// caller what to do. A single table in settings.go drives parsing, the help text and
// docs/reference/configuration.md.
//
// The package only describes a member. Other packages open the log files and listeners, determine
// the initial members (bootstrap), and check the configuration against the data directory (app).
//
// # Subsystem
//
// This directory is the subsystem for settings, including TLS (tlsconf). It may import base.
package config
