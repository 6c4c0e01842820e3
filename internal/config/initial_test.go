package config

import "testing"

func TestInitialCluster(t *testing.T) {
	for _, row := range []struct {
		in, out string
		twice   bool
		err     string
	}{
		{in: "", out: ""},
		{in: "b=http://h:2,a=http://h:1", out: "a=http://h:1,b=http://h:2"},
		{in: "a=http://h:2,,a=http://g:1,", out: "a=http://g:1,a=http://h:2"},
		{in: "a=http://h:1,a=http://h:1", out: "a=http://h:1"},
		{in: "a=http://h:1,b=http://h:1", out: "a=http://h:1,b=http://h:1", twice: true},
		{in: "a", err: "URL scheme must be http, https, unix, or unixs: "},
		{in: "a=http://h", err: `URL address does not have the form "host:port": http://h`},
		{in: "a=http://h:1/", err: "URL must not contain a path: http://h:1/"},
		{in: "b=foo,a=bar", err: "URL scheme must be http, https, unix, or unixs: foo"},
	} {
		ic, err := ParseInitialCluster(row.in)
		if err != nil || row.err != "" {
			if err == nil || err.Error() != row.err {
				t.Errorf("ParseInitialCluster(%q): got error %v, want %q", row.in, err, row.err)
			}
			continue
		}
		if ic.String() != row.out || ic.HasDuplicateURL() != row.twice {
			t.Errorf("%s: got %s, duplicate %t; want %s, %t", row.in, ic, ic.HasDuplicateURL(), row.out, row.twice)
		}
	}
}

// FuzzInitialCluster checks that every accepted value survives a round trip through String. The input comes
// from flags or from a discovery service.
func FuzzInitialCluster(f *testing.F) {
	for _, s := range []string{
		"a=http://h:1,b=http://h:2", "a", "=", ",,", "a=unix://x:1,a=http://[::1]:1", "a=http://%zz:1",
		"a= http://h:1 ",
	} {
		f.Add(s)
	}
	f.Fuzz(func(t *testing.T, s string) {
		ic, err := ParseInitialCluster(s)
		if err != nil {
			return
		}
		again, err := ParseInitialCluster(ic.String())
		if err != nil || again.String() != ic.String() || again.HasDuplicateURL() != ic.HasDuplicateURL() {
			t.Fatalf("ParseInitialCluster(%q) = %q, %v; want the same cluster", ic, again, err)
		}
	})
}
