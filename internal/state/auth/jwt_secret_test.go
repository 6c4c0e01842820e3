package auth

import (
	"io/fs"
	"strings"
	"testing"
)

func TestSigningKeyInPlaceOfItsFileIsNotRepeated(t *testing.T) {
	_, err := NewTokens(TokenConfig{
		Kind: "jwt,sign-method=HS256,priv-key=SEKRET",
		Read: func(name string) ([]byte, error) {
			return nil, &fs.PathError{Op: "open", Path: name, Err: fs.ErrNotExist}
		},
	})
	if err == nil || strings.Contains(err.Error(), "SEKRET") {
		t.Errorf("NewTokens returned %v, want an error without the key", err)
	}
}
