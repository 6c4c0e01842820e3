package config

import (
	"strings"
	"testing"
	"time"
)

func TestBackupFlags(t *testing.T) {
	c := ok(t, "--backup-url s3://b/p --backup-key keys.txt", []string{"KEELSON_BACKUP_SCHEDULE=0 2,14 * * *"}, "")
	if b := c.Backup; b.Key != "keys.txt" || b.Schedule != "0 2,14 * * *" || b.LogInterval != 10*time.Second {
		t.Errorf("Backup = %+v, want the given key and schedule, and a log interval of 10s", b)
	}
	if _, out := parse("--backup-url file:///b", []string{"KEELSON_BACKUP_SCHEDULE=daily"}, ""); out.Err == nil {
		t.Error("parse accepted the invalid schedule \"daily\", want an error")
	}
	for args, want := range map[string]string{
		"--backup-interval 1s":                                              "", // without --backup-url nothing is checked
		"--backup-url file:///b":                                            "",
		"--backup-url ftp://b":                                              "must begin with s3:// or file://",
		"--backup-url s3://b":                                               "--backup-key",
		"--backup-url file:///b --encryption-key file:k":                    "--backup-plaintext",
		"--backup-url file:///b --encryption-key file:k --backup-key b":     "",
		"--backup-url file:///b --encryption-key file:k --backup-plaintext": "",
		"--backup-url s3://b --backup-plaintext":                            "",
		"--backup-url file:///b --backup-interval 1s":                       "--backup-interval must be",
		"--backup-url file:///b --backup-log-interval 1ms":                  "--backup-log-interval must be",
		"--backup-url file:///b --backup-log-interval 0":                    "",
		"--backup-url file:///b --backup-keep -1":                           "must not be negative",
	} {
		_, out := parse(args, nil, "")
		if got := out.Err; (got == nil) != (want == "") || got != nil && !strings.Contains(got.Error(), want) {
			t.Errorf("parse(%q): got error %v, want %q", args, got, want)
		}
	}
}
