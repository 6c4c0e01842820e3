package auth

import (
	"encoding/base64"
	"errors"

	"golang.org/x/crypto/bcrypt"

	"keelson/internal/base/errs"
)

// HashPassword returns the password hash that is kept in the log and the store. Hashing takes tens of
// milliseconds, and each increment of cost doubles that time.
func HashPassword(password string, cost int) (string, error) {
	hash, err := bcrypt.GenerateFromPassword([]byte(password), cost)
	if errors.Is(err, bcrypt.ErrPasswordTooLong) {
		return "", errs.ErrPasswordTooLong
	}
	return base64.StdEncoding.EncodeToString(hash), err
}

// Cost returns the bcrypt cost for a value of --bcrypt-cost. If bcrypt does not support the requested value,
// Cost returns the default cost and false.
func Cost(requested uint) (cost int, ok bool) {
	if requested < uint(bcrypt.MinCost) || requested > uint(bcrypt.MaxCost) {
		return bcrypt.DefaultCost, false
	}
	return int(requested), true
}

// PasswordMatches reports whether a hash from View.PasswordHash belongs to a password. It takes as long as hashing.
func PasswordMatches(hash, password string) bool { return passwordMatches([]byte(hash), password) }

func passwordMatches(hash []byte, password string) bool {
	return bcrypt.CompareHashAndPassword(hash, []byte(password)) == nil
}
