package config

import (
	"slices"
	"strings"
	"testing"
)

func TestMisplacedSecretsAreHidden(t *testing.T) {
	for _, c := range [][2]string{
		{"discovery-user", "ann:SEKRET"},
		{"discovery-endpoints", "http://ann:a/SEKRET@a:1,ann:SEKRET@b:1"},
		{"auth-token", "jwt,priv-key=my SEKRET,sign-method=HS256"},
	} {
		flag, value := c[0], c[1]
		args := HideSecrets([]string{"--" + flag, value, "-" + flag + "=" + value})
		variable := "ETCD_" + strings.ToUpper(strings.ReplaceAll(flag, "-", "_"))
		_, out := parse("", []string{variable + "=" + value, "ETCD_AWS_SECRET_ACCESS_KEY=SEKRET"}, "")
		got := strings.Join(args, " ") + "\n" + notes(out)
		if strings.Contains(got, "SEKRET") {
			t.Errorf("--%s is logged as %s, want no secret", flag, got)
		}
	}
}

func TestDiscoveryAddresses(t *testing.T) {
	for endpoint, want := range map[string]string{
		"https://ann:p@s/s@host:2379": "https://host:2379",
		"http://ann:/pass@host:2379":  "http://host:2379",
		"ann:pass@host:2379":          "host:2379",
		"http://[::1]:2379":           "http://[::1]:2379",
		"unix:///run/etcd@1.sock":     "unix:///run/etcd@1.sock",
		"unix:etcd@1.sock":            "unix:etcd@1.sock",
	} {
		got := Discovery{Endpoints: []string{endpoint}}.Addresses()
		if !slices.Equal(got, []string{want}) {
			t.Errorf("address of %q = %q, want %q", endpoint, got, want)
		}
	}
}
