package config

import (
	"reflect"
	"strings"
	"testing"
)

// TestForeignVariablesAreIgnored checks that an ETCD_* variable that etcd does not know never changes the
// configuration, whatever its value, and that the warning does not show the value.
func TestForeignVariablesAreIgnored(t *testing.T) {
	want := ok(t, "", nil, "")
	for _, s := range keelsonSettings(new(Config)) {
		key := variableName(etcdPrefix, s.name)
		for _, value := range []string{"s3cret", "true", "false", "17s", "file:///s3cret", "http://127.0.0.1:17"} {
			got, out := parse("", []string{key + "=" + value}, "")
			if out.Err != nil || out.Fatal != nil || !reflect.DeepEqual(got, want) {
				t.Errorf("%s=%s: got error %v and configuration %+v, want the defaults", key, value, out.Err, got)
			}
			log := notes(out)
			if !strings.Contains(log, variableName(keelsonPrefix, s.name)) || strings.Contains(log, value) {
				t.Errorf("%s=%s: got log %q, want the right variable and no value", key, value, log)
			}
		}
	}
	ok(t, "--backup-keep=3", []string{"ETCD_BACKUP_KEEP=5"}, "") // not a conflict
}

// Kubernetes injects variables such as KEELSON_CONSOLE_PORT for a Service named keelson-console.
func TestNoFlagLooksLikeAServiceVariable(t *testing.T) {
	for _, s := range keelsonSettings(new(Config)) {
		for _, suffix := range []string{"-port", "-service-host", "-tcp", "-addr", "-proto"} {
			if strings.HasSuffix("-"+s.name, suffix) {
				t.Errorf("--%s ends in %s, so Kubernetes may set its variable", s.name, suffix)
			}
		}
	}
}

// etcd 3.7 ignores the variables and file keys that it has removed, whatever their values are.
func TestUnusableFormerSettingsAreIgnored(t *testing.T) {
	for _, row := range []struct{ args, env, file string }{
		{env: "ETCD_PROXY=http://user:s3cret@proxy:3128"},
		{env: "ETCD_DISCOVERY=https://discovery.example/s3cret"},
		{env: "ETCD_ENABLE_V2=s3cret"},
		{env: "ETCD_EXPERIMENTAL_MAX_LEARNERS=s3cret"},
		{args: "--config-file=f", file: "discovery: https://discovery.example/s3cret"},
		{args: "--config-file=f", file: "experimental-max-learners: s3cret"},
		{args: "--config-file=f", file: "proxy: {url: s3cret}"},
	} {
		_, out := parse(row.args, strings.Fields(row.env), row.file)
		log := notes(out)
		if out.Err != nil || !strings.Contains(log, "is ignored") || strings.Contains(log, "s3cret") {
			t.Errorf("%+v: got error %v and log %q, want only a warning without the value", row, out.Err, log)
		}
	}
}

func TestKeelsonVariables(t *testing.T) {
	c, out := parse("", []string{"KEELSON_ENCRYPTION_KEY=env:KEELSON_KEYS", "KEELSON_KEYS=s3cret"}, "")
	if log := notes(out); c.Encryption.Key != "env:KEELSON_KEYS" || strings.Contains(log, "KEELSON_KEYS") {
		t.Errorf("got key source %q and log %q, want the source to be used and not logged", c.Encryption.Key, log)
	}
	_, out = parse("", []string{"KEELSON_ENCRYPTON_KEY=s3cret"}, "")
	if log := notes(out); !strings.Contains(log, "KEELSON_ENCRYPTON_KEY") || strings.Contains(log, "s3cret") {
		t.Errorf("misspelled variable: got log %q, want its name without its value", log)
	}
	_, out = parse("--backup-keep=3", []string{"KEELSON_BACKUP_KEEP=5"}, "")
	if out.Fatal == nil {
		t.Error("a flag together with its variable was accepted, want a conflict")
	}
	_, out = parse("--config-file=f --backup-keep=3", []string{"KEELSON_ENCRYPTION_KEY=file:k"}, "name: a")
	for _, want := range []string{"KEELSON_ENCRYPTION_KEY is ignored", "--backup-keep is ignored"} {
		if !strings.Contains(notes(out), want) {
			t.Errorf("with a configuration file: got log %q, want %q", notes(out), want)
		}
	}
}

func TestErrorsNameTheVariable(t *testing.T) {
	for _, env := range []string{
		"KEELSON_BACKUP_RETENTION=5", "KEELSON_BACKUP_URL=ftp://b", "KEELSON_SCRUB_INTERVAL=-1s",
		"KEELSON_MAX_QUEUE_TIME=-1s", "KEELSON_ENCRYPTION_ROTATION=-1s", "KEELSON_LISTEN_CONSOLE_URLS=unix://s",
	} {
		key, _, _ := strings.Cut(env, "=")
		_, out := parse("", []string{env}, "")
		if out.Err == nil || !strings.Contains(out.Err.Error(), key) {
			t.Errorf("%s: got error %v, want one that names the variable", env, out.Err)
		}
	}
}
