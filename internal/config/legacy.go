package config

import (
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"go.uber.org/zap"
)

// The former type describes a setting from etcd 3.5 or 3.6 that etcd 3.7 renamed or removed. Such a setting is
// accepted with a warning as a flag, a variable or a file key. Its successor is named by either the flag field
// or the gate field, never both. A setting without a successor has no effect.
type former struct {
	name string
	flag string // new name, with the same values
	gate string // the feature gate that replaces it
	// The note field explains why a setting without a successor has no effect.
	note string
	// The harmless field lists the values that are always safe to ignore; nil means that every value is. Any other
	// value would change how a member without data bootstraps, so giving it on the command line prevents such a
	// member from starting.
	harmless []string
	isBool   bool
}

// formers returns the former settings, sorted by name. Settings from etcd 3.4 and earlier are not included.
func formers() []former {
	var all []former
	for _, name := range []string{
		"bootstrap-defrag-threshold-megabytes", "compact-hash-check-time", "compaction-batch-limit",
		"compaction-sleep-interval", "corrupt-check-time", "distributed-tracing-address",
		"distributed-tracing-instance-id", "distributed-tracing-sampling-rate", "distributed-tracing-service-name",
		"downgrade-check-time", "enable-distributed-tracing", "max-learners", "memory-mlock",
		"peer-skip-client-san-verification", "snapshot-catchup-entries", "warning-apply-duration",
		"warning-unary-request-duration", "watch-progress-notify-interval",
	} {
		all = append(all, former{name: "experimental-" + name, flag: name})
	}
	for name, gate := range map[string]string{
		"compact-hash-check-enabled":        GateCompactHashCheck,
		"enable-lease-checkpoint":           GateLeaseCheckpoint,
		"enable-lease-checkpoint-persist":   GateLeaseCheckpointPersist,
		"initial-corrupt-check":             GateInitialCorruptCheck,
		"stop-grpc-service-on-defrag":       GateStopGRPCServiceOnDefrag,
		"txn-mode-write-with-shared-buffer": GateTxnModeWriteWithSharedBuffer,
	} {
		all = append(all, former{name: "experimental-" + name, gate: gate, isBool: true})
	}
	const noV2 = "the v2 API is not served"
	const noProxy = "there is no v2 proxy; use `etcd gateway start` or `etcd grpc-proxy start`"
	all = append(all,
		former{name: "enable-v2", note: noV2, isBool: true},
		former{name: "experimental-enable-v2v3", note: noV2},
		former{name: "proxy", note: noProxy, harmless: []string{"", "off", "false"}}, // YAML reads off as false
		former{name: "discovery-proxy", note: "there is no v2 discovery"},
		former{name: "discovery", harmless: []string{""}, note: "there is no v2 discovery; " +
			"start a new cluster with --initial-cluster or --discovery-endpoints"},
	)
	for _, name := range []string{"dial-timeout", "failure-wait", "read-timeout", "refresh-interval", "write-timeout"} {
		all = append(all, former{name: "proxy-" + name, note: noProxy})
	}
	slices.SortFunc(all, func(a, b former) int { return cmp.Compare(a.name, b.name) })
	return all
}

// check returns an error for a value that the successor rejects.
func (f former) check(value string) error {
	switch {
	case f.flag != "":
		probe := Default()
		s, _ := find(settings(&probe), f.flag)
		return s.Set(value)
	case f.isBool:
		if _, err := strconv.ParseBool(value); err != nil {
			return errParse
		}
	}
	return nil
}

// needsData reports whether the value can be ignored only by a member that already has data.
func (f former) needsData(value string) bool {
	return f.harmless != nil && !slices.Contains(f.harmless, value)
}

// find returns the setting with the given flag name.
func find(table []setting, flag string) (setting, bool) {
	i := slices.IndexFunc(table, func(s setting) bool { return s.name == flag })
	if i < 0 || flag == "" {
		return setting{}, false
	}
	return table[i], true
}

// registerFormers registers the former settings as flags. takeFormers applies them later, once all other
// settings are known.
func (p *parser) registerFormers() {
	for _, f := range formers() {
		isBool := f.isBool
		if s, ok := find(p.table, f.flag); ok {
			isBool = s.isBool
		}
		p.flags.Var(option{isBool: isBool, set: func(value string) error {
			if err := f.check(value); err != nil {
				return err
			}
			p.former[f.name] = value
			return nil
		}}, f.name, "")
	}
}

// takeFormers copies each former setting to its successor, unless the successor was set explicitly.
func (p *parser) takeFormers() error {
	for _, f := range formers() {
		value, ok := p.former[f.name]
		if !ok {
			continue
		}
		s, _ := find(p.table, f.flag)
		switch {
		case f.flag != "":
			p.renamed(f, p.spell(s))
			if p.given[s.flagKey()] {
				continue
			}
			p.given[s.flagKey()] = true
			if err := s.Set(value); err != nil {
				return fmt.Errorf("invalid value %q for %s: %w", value, f.name, err)
			}
		case f.gate != "":
			p.renamed(f, "the feature gate "+f.gate)
			if _, given := p.c.Gates.given[f.gate]; given {
				continue
			}
			on, err := strconv.ParseBool(value)
			if err != nil {
				return fmt.Errorf("invalid value %q for %s: %w", value, f.name, errParse)
			}
			if p.c.Gates, err = p.c.Gates.with(f.gate + "=" + strconv.FormatBool(on)); err != nil {
				return err
			}
		case f.needsData(value) && p.fromFile:
			p.ignoreFormer(f.name, f.name)
		case f.needsData(value) && !p.onCommandLine[f.name]:
			p.ignoreFormer(variableName(etcdPrefix, f.name), f.name)
		case f.needsData(value):
			p.note(zap.WarnLevel, p.formerName(f)+" has no effect on a member that has data: "+f.note)
			p.c.Cluster.Unsupported = fmt.Sprintf("--%s cannot be used without existing data: %s", f.name, f.note)
		default:
			p.note(zap.WarnLevel, p.formerName(f)+" has no effect: "+f.note)
		}
	}
	return nil
}

// mayBeProxy reports whether etcd 3.5 could have become a v2 proxy with these settings, in which case
// it did not require --advertise-client-urls.
func (p *parser) mayBeProxy() bool {
	fallsBack := p.former["discovery"] != "" && p.c.Discovery.Fallback == "proxy"
	return fallsBack || p.former["proxy"] == "on" || p.former["proxy"] == "readonly"
}

func (p *parser) renamed(f former, now string) {
	p.note(zap.WarnLevel, p.formerName(f)+" was renamed in etcd 3.7: use "+now)
}

func (p *parser) formerName(f former) string {
	if p.fromFile {
		return f.name
	}
	return "--" + f.name
}

// takeFormerKeys reads former settings from the configuration file, with the format of their
// successors.
func (p *parser) takeFormerKeys(top object) {
	for _, f := range formers() {
		raw, ok := top.get(f.name)
		if !ok || string(raw) == "null" {
			continue
		}
		value, err := f.fileValue(raw)
		if err != nil || f.check(value) != nil {
			p.ignoreFormer(f.name, f.name)
			continue
		}
		p.former[f.name] = value
	}
}

// fileValue converts a value from the configuration file to the syntax of the command line.
func (f former) fileValue(raw json.RawMessage) (string, error) {
	probe := Default()
	successor, ok := find(settings(&probe), f.flag)
	if !ok || successor.fileKey() == "" {
		return fileText(raw)
	}
	err := successor.file(raw)
	return successor.String(), err
}

func isFormer(flagName string) bool {
	return slices.ContainsFunc(formers(), func(f former) bool { return f.name == flagName })
}

func formerNeedsData(flagName, value string) bool {
	return slices.ContainsFunc(formers(), func(f former) bool { return f.name == flagName && f.needsData(value) })
}

// ignoreFormer warns about a variable or file key whose value is not valid for the former flag. The first
// argument is the name as the operator spelled it. This is not an error, because etcd 3.7 starts with any value.
// The value is not logged, because a name such as ETCD_PROXY may belong to another program.
func (p *parser) ignoreFormer(given, flagName string) {
	msg := given + " is ignored: etcd 3.7 has no such setting, and the value is not supported for --" + flagName
	for _, f := range formers() {
		if f.name == flagName && f.note != "" {
			msg = given + " is ignored: " + f.note
		}
	}
	p.note(zap.WarnLevel, msg)
}

// noteUnknownKeys warns about unknown keys in the file, which are often misspellings.
func (p *parser) noteUnknownKeys(top object) {
	known := map[string]bool{}
	for _, s := range p.table {
		for key := strings.ToLower(s.fileKey()); key != ""; {
			known[key] = true
			key, _, _ = cutLast(key, ".")
		}
	}
	for _, f := range formers() {
		known[f.name] = true
	}
	var walk func(prefix string, o object)
	walk = func(prefix string, o object) {
		for _, key := range slices.Sorted(maps.Keys(o)) {
			path := prefix + key
			if !known[strings.ToLower(path)] {
				p.note(zap.WarnLevel, "unrecognized key in the configuration file", zap.String("key", path))
				continue
			}
			var inner object
			if json.Unmarshal(o[key], &inner) == nil && inner != nil {
				walk(path+".", inner)
			}
		}
	}
	walk("", top)
}

// cutLast is like strings.Cut, but cuts at the last instance of sep. If sep does not occur, the first result
// is empty.
func cutLast(s, sep string) (before, after string, found bool) {
	if i := strings.LastIndex(s, sep); i >= 0 {
		return s[:i], s[i+len(sep):], true
	}
	return "", s, false
}
