package auth

import (
	"encoding/base64"
	"errors"

	"golang.org/x/crypto/bcrypt"

	"keelson/internal/base/errs"
)

// HashPassword returns the hash of a password for the log and the store. It takes tens of
// milliseconds, and twice as long for each increment of cost.
func HashPassword(password string, cost int) (string, error) {
	hash, err := bcrypt.GenerateFromPassword([]byte(password), cost)
	if errors.Is(err, bcrypt.ErrPasswordTooLong) {
		return "", errs.ErrPasswordTooLong
	}
	return base64.StdEncoding.EncodeToString(hash), err
}

// Cost returns the bcrypt cost for --bcrypt-cost. If bcrypt does not support it, ok is false and
// cost is the default.
func Cost(requested uint) (cost int, ok bool) {
	if requested < uint(bcrypt.MinCost) || requested > uint(bcrypt.MaxCost) {
		return bcrypt.DefaultCost, false
	}
	return int(requested), true
}

func passwordMatches(hash []byte, password string) bool {
	return bcrypt.CompareHashAndPassword(hash, []byte(password)) == nil
}
