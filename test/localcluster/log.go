package main

import (
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"
)

const (
	autopilotPrefix = "autopilot: "
	// servingPrefix begins the line that a member logs once it is a voter in an open cluster.
	servingPrefix = autopilotPrefix + "serving"
	// quietTime is how long a repeated warning stays hidden.
	quietTime = time.Minute
)

// An entry is one line of a member's log. If the line is not JSON, as in a panic, only msg is set.
type entry struct {
	level, msg string
	fields     map[string]any
}

func parseEntry(line string) entry {
	var fields map[string]any
	if err := json.Unmarshal([]byte(line), &fields); err != nil {
		return entry{msg: strings.TrimRight(line, "\r\n")}
	}
	level, _ := fields["level"].(string)
	msg, _ := fields["msg"].(string)
	return entry{level: level, msg: msg, fields: fields}
}

// A logFilter selects the lines of one process that are worth showing on the terminal.
type logFilter struct {
	shown map[string]time.Time // when each recent warning was shown
}

// show returns the text to print for e, if any.
func (f *logFilter) show(e entry, now time.Time) (text string, ok bool) {
	switch {
	case e.level == "":
		return e.msg, true
	case strings.HasPrefix(e.msg, autopilotPrefix):
		return e.msg + formatFields(e.fields), true
	case e.level == "info" || e.level == "debug" || isNoise(e.msg):
		return "", false
	}
	maps.DeleteFunc(f.shown, func(_ string, at time.Time) bool { return now.Sub(at) >= quietTime })
	if _, repeated := f.shown[e.msg]; repeated {
		return "", false
	}
	if f.shown == nil {
		f.shown = map[string]time.Time{}
	}
	f.shown[e.msg] = now
	return e.level + ": " + e.msg + formatFields(e.fields), true
}

// isNoise reports whether a warning is advice for production that every member logs at startup, or only repeats
// that a peer became inactive.
func isNoise(msg string) bool {
	return slices.ContainsFunc([]string{
		"Running http and grpc server on single port",
		"simple token is not cryptographically signed",
		"lost TCP streaming connection",
		"stopped TCP streaming connection",
		"prober detected unhealthy status",
		"failed to get version",
	}, func(prefix string) bool { return strings.HasPrefix(msg, prefix) })
}

// formatFields returns the few fields that help to follow events. The rest are in the log file.
func formatFields(fields map[string]any) string {
	var b strings.Builder
	for _, key := range []string{"peers", "address", "peer-name", "leader", "error"} {
		if value, ok := fields[key]; ok {
			fmt.Fprintf(&b, " %s=%v", key, value)
		}
	}
	return b.String()
}
