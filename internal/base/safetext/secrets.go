package safetext

import (
	"regexp"
	"strings"
)

// Hidden is shown in place of a secret.
const Hidden = "***"

// secrets are the kinds of secrets that can be recognized by their format. The first group of each
// pattern is kept. No match includes a quote or ends inside an escape sequence, so replacing it keeps
// a JSON document valid.
var secrets = []struct {
	marker      string // occurs in every match, and is much cheaper to search for than the pattern
	pattern     *regexp.Regexp
	replacement string
}{
	// The password in a URL.
	{"@", regexp.MustCompile(`(://[^\s"\\/:@]*:)[^\s"\\/]+@`), "${1}" + Hidden + "@"},
	// A key for --encryption-key, which is an ID, a colon and 32 bytes in base64.
	{"=", regexp.MustCompile(`(:)[A-Za-z0-9+/]{43}=`), "${1}" + Hidden},
	// The signing key of --auth-token. It should be a file name, but with HS256 it is tempting to give a passphrase.
	{"priv-key=", regexp.MustCompile(`(priv-key=)[^,"\\\n]+`), "${1}" + Hidden},
	// The private key for encrypted backups.
	{"AGE-SECRET-KEY-", regexp.MustCompile(`(AGE-SECRET-KEY-)[A-Z0-9-]+`), "${1}" + Hidden},
	// The key that signs backups.
	{"keelson-signing-key:", regexp.MustCompile(`(keelson-signing-key: *)[A-Za-z0-9+/=]+`), "${1}" + Hidden},
	// The key of the digests in backups.
	{"keelson-digest-key:", regexp.MustCompile(`(keelson-digest-key: *)[A-Za-z0-9+/=]+`), "${1}" + Hidden},
	// A private key in PEM format, with real or escaped line breaks.
	{"PRIVATE KEY-----", regexp.MustCompile(`(-----BEGIN [A-Z ]*PRIVATE KEY-----)(?:[A-Za-z0-9+/=\s]|\\+[nr])+`),
		"${1}" + Hidden},
}

// HideSecrets replaces passwords in URLs, encryption keys and private keys with Hidden. Operators
// paste these by mistake into flags that expect the name of a file, and error messages repeat the
// name.
func HideSecrets(text string) string {
	for _, s := range secrets {
		if strings.Contains(text, s.marker) {
			text = s.pattern.ReplaceAllString(text, s.replacement)
		}
	}
	return text
}
