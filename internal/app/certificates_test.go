package app

import (
	"fmt"
	"testing"
	"time"

	"keelson/internal/base/clock"
	"keelson/internal/base/vfs"
	"keelson/internal/base/vfs/memfs"
	"keelson/internal/config"
	"keelson/internal/config/tlsconf"
)

// TestTLSProblems checks the texts for certificates and CAs that expire, and for a file that cannot be loaded.
func TestTLSProblems(t *testing.T) {
	const day = 24 * time.Hour
	fs := memfs.NewMem()
	must(t, tlsconf.Authority{Dir: "old", Days: 100, FS: fs, Clock: clock.Real{}}.Issue("m1", "127.0.0.1"))
	must(t, tlsconf.Authority{Dir: "new", Days: 200, FS: fs, Clock: clock.Real{}}.Issue("m1", "127.0.0.1"))
	install := func(to string, from ...string) {
		var content []byte
		for _, name := range from {
			data, err := vfs.ReadFile(fs, name, 1<<20)
			must(t, err)
			content = append(content, data...)
		}
		must(t, vfs.WriteFile(fs, to, content))
	}
	install("tls.crt", "old/m1/tls.crt")
	install("tls.key", "old/m1/tls.key")
	install("ca.crt", "old/ca.crt", "new/ca.crt")
	cfg := tlsConfig(t, "https://127.0.0.1:1", "https://127.0.0.1:2")
	cfg.PeerTLS = config.TLSFiles{CertFile: "tls.crt", KeyFile: "tls.key", TrustedCAFile: "ca.crt"}
	cfg.ClientTLS = cfg.PeerTLS
	s, _, err := opened(fs, cfg)
	must(t, err)
	end := s.peer.Expiry()
	oldCA := fmt.Sprintf(`the CA "ca" (%.6s) in ca.crt `, tlsconf.Fingerprint(s.peer.Status(end).CAs[0].Cert))
	check := func(left time.Duration, wantExpiring, wantBroken string) {
		t.Helper()
		for _, side := range s.all() {
			side.Refresh(end.Add(-left))
			side.Refresh(end.Add(-left))
		}
		expiring, broken := s.problems(end.Add(-left))
		if expiring != wantExpiring || broken != wantBroken {
			t.Errorf("problems %v before the expiry:\ngot  %q, %q\nwant %q, %q",
				left, expiring, broken, wantExpiring, wantBroken)
		}
	}
	both := func(when string) string { return "the certificate in tls.crt " + when + "; " + oldCA + when }
	check(31*day, "", "")
	check(12*day+time.Hour, both("expires in 12 days"), "")
	check(time.Hour, both("expires in less than a day"), "")
	check(-day-time.Hour, both("expired 1 day ago"), "")

	install("tls.crt", "new/m1/tls.crt")
	install("tls.key", "new/m1/tls.key")
	const unused = ", but nothing on this member uses it any more, so it can be dropped from the file"
	check(12*day+time.Hour, oldCA+"expires in 12 days"+unused, "")
	install("ca.crt", "new/ca.crt")
	check(12*day, "", "")

	install("ca.crt")
	check(12*day, "", "ca.crt cannot be loaded (no certificate found in ca.crt), so the previous CAs stay in force")
	install("ca.crt", "new/ca.crt")
	check(12*day, "", "")
}
