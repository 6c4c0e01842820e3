package app

import (
	"net/http"
	"net/http/httptest"
	"testing"

	"keelson/internal/base"
	"keelson/internal/config"
	"keelson/internal/state/membership"
)

// TestOnDuty checks that exactly one member makes the backups, even while etcd leads.
func TestOnDuty(t *testing.T) {
	voters := []membership.Member{{ID: 1}, {ID: 2}, {ID: 3}}
	for _, c := range []struct {
		name         string
		leader, want base.MemberID
		keelson      []base.MemberID // the connected Keelson members
	}{
		{"a member of Keelson leads", 3, 3, []base.MemberID{1, 2, 3}},
		{"etcd leads", 1, 2, []base.MemberID{2, 3}},
		{"etcd leads and one is away", 1, 3, []base.MemberID{3}},
		{"no leader", 0, 0, []base.MemberID{1, 2, 3}},
	} {
		for _, own := range c.keelson {
			got := isOnDuty(own, c.leader, voters, func(id base.MemberID) bool {
				for _, k := range c.keelson {
					if k == id && k != own { // a member is not connected to itself
						return true
					}
				}
				return false
			})
			if got != (own == c.want) {
				t.Errorf("%s: isOnDuty(%d) = %v, want true only for member %v", c.name, own, got, c.want)
			}
		}
	}
}

// TestRestoreCommand checks that the command reaches the same store and directories, and reveals no secrets.
func TestRestoreCommand(t *testing.T) {
	cfg := &config.Config{Name: "m1", DataDir: "/it's here", WALDir: "/wal"}
	cfg.Backup.URL = "s3://b/prod?region=r&endpoint=https://user:secret@host:9000&sse=aws:kms&sse-key-id=secret"
	cfg.Backup.Key, cfg.Encryption.Key = "secret", "file:secret"
	want := `etcdutl backup restore 's3://b/prod?endpoint=https://host:9000&region=r' latest --name m1 ` +
		`--data-dir '/it'\''s here' --wal-dir /wal --encryption-key SAME-AS-THIS-MEMBER --identity RESTORE-KEY`
	if got := restoreCommand(cfg); got != want {
		t.Errorf("restoreCommand = %s, want %s", got, want)
	}
}

// TestWaitingReasonHeader checks that a waiting member gives its reason in the header that etcdctl reads.
func TestWaitingReasonHeader(t *testing.T) {
	w := httptest.NewRecorder()
	startingPage(func() string { return "the reason" })(w, httptest.NewRequest(http.MethodGet, "/readyz", nil))
	if got := w.Header().Get(config.StorageProblemHeader); got != "the reason" {
		t.Errorf("the header is %q, want the reason", got)
	}
}
