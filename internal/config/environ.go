package config

import (
	"fmt"
	"slices"
	"strings"

	"go.uber.org/zap"
)

// etcd ignores ETCD_* variables that it does not know, so scripts and container images use such
// names for their own purposes. If the flags that only Keelson has were read from that namespace,
// those variables could stop a member from starting or switch on a feature by accident.
const (
	etcdPrefix    = "ETCD_"
	keelsonPrefix = "KEELSON_"
)

// variableName returns the name of a flag's environment variable, using the given prefix.
func variableName(prefix, flagName string) string {
	return prefix + strings.ToUpper(strings.ReplaceAll(flagName, "-", "_"))
}

// isKeelsonFlag reports whether a flag is one that etcd does not have.
func (p *parser) isKeelsonFlag(flagName string) bool {
	s, ok := find(p.table, flagName)
	return ok && s.group == groupKeelson
}

// variableOf returns the environment variable that sets a flag.
func (p *parser) variableOf(flagName string) string {
	if p.isKeelsonFlag(flagName) {
		return variableName(keelsonPrefix, flagName)
	}
	return variableName(etcdPrefix, flagName)
}

// noteMisplacedVariable warns if key is the ETCD_* spelling of a flag that only Keelson has, and
// reports whether it is. The value is never logged, because it may be another program's secret.
func (p *parser) noteMisplacedVariable(key string) bool {
	for _, s := range p.table {
		if s.group == groupKeelson && key == variableName(etcdPrefix, s.name) {
			msg := fmt.Sprintf("%s is ignored and does not set --%s, because etcd has no such flag; "+
				"rename the variable to %s if it is meant for this member", key, s.name, p.variableOf(s.name))
			p.note(zap.WarnLevel, msg)
			return true
		}
	}
	return false
}

// noteOverriddenByFile warns about each of Keelson's own settings that is given as a flag or a
// variable although a configuration file is used. Otherwise the operator could believe that
// encryption or backups are on.
func (p *parser) noteOverriddenByFile() {
	for _, s := range p.table {
		if s.group != groupKeelson {
			continue
		}
		var ignored []string
		if p.onCommandLine[s.name] {
			ignored = append(ignored, "--"+s.name)
		}
		for _, prefix := range []string{keelsonPrefix, etcdPrefix} {
			key := variableName(prefix, s.name)
			if getenv(p.in.Environ, key) != "" {
				ignored = append(ignored, key)
			}
		}
		for _, name := range ignored {
			msg := fmt.Sprintf("%s is ignored because a configuration file is used; set %s in the file", name, s.name)
			p.note(zap.WarnLevel, msg)
		}
	}
}

// findRootPassword sets Auth.RootPasswordVariable. A configuration file does not hide these variables, because they
// show that the operator expects authentication to be on.
func (p *parser) findRootPassword() {
	for _, name := range []string{"ETCD_ROOT_PASSWORD", "ETCD_ROOT_PASSWORD_FILE"} {
		if getenv(p.in.Environ, name) != "" {
			p.c.Auth.RootPasswordVariable = name
			return
		}
	}
}

// NameVariables adds to err the environment variables from which any of the given flags got their
// values, so that the operator can find a setting that is not on the command line. Only flags that
// etcd does not have are considered. It returns nil if err is nil.
func (c *Config) NameVariables(err error, flags ...string) error {
	var names []string
	for _, name := range flags {
		if slices.Contains(c.fromEnviron, name) {
			names = append(names, variableName(keelsonPrefix, name))
		}
	}
	if err == nil || len(names) == 0 {
		return err
	}
	return fmt.Errorf("%w (set in the environment: %s)", err, strings.Join(names, ", "))
}

// namingVariables wraps a check so that its error names the environment variables that set the given flags.
func (c *Config) namingVariables(check func() error, flags ...string) func() error {
	return func() error { return c.NameVariables(check(), flags...) }
}
