package caller

import (
	"context"
	"errors"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"keelson/internal/base"
	"keelson/internal/base/errs"
	"keelson/internal/state/auth"
)

// Permissions are checked when a watcher is created. As in etcd, the watcher keeps running if the permissions are
// revoked later.

// WatchRejection returns the cancel_reason for a client that may not watch a range, or "" if the client may.
func (r *Resolver) WatchRejection(ctx context.Context, keys base.KeyRange) (reason string) {
	who, err := r.Of(ctx)
	return watchRejection(who, err, keys)
}

// WatchRejectionNow is the non-blocking form of WatchRejection. The ok result is false if it would have to wait.
func (r *Resolver) WatchRejectionNow(c Client, keys base.KeyRange) (reason string, ok bool) {
	who, err := r.Now(c)
	if errors.Is(err, auth.ErrAhead) {
		return "", false
	}
	return watchRejection(who, err, keys), true
}

func watchRejection(who auth.Caller, err error, keys base.KeyRange) string {
	if len(keys.Key) == 0 {
		keys.Key = []byte{0}
	}
	if err == nil {
		err = who.CheckRead(keys)
	}
	if err == nil {
		return ""
	}
	var rejection *errs.Error
	if !errors.As(err, &rejection) {
		rejection = errs.ErrPermissionDenied
	}
	return status.Error(codes.Code(rejection.Code), rejection.Text).Error() // the code has no field of its own
}
