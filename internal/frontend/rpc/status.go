package rpc

import (
	"context"
	"errors"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"keelson/internal/base/errs"
)

// toStatus returns the status that the client gets for an error. Clients recognize errors by their
// text, so only the text of the *errs.Error is sent, without any context that was added for the log.
func toStatus(err error) *status.Status {
	var apiErr *errs.Error
	var hasStatus interface{ GRPCStatus() *status.Status }
	switch {
	case errors.As(err, &apiErr):
		return status.New(codes.Code(apiErr.Code), apiErr.Text)
	case errors.As(err, &hasStatus):
		return hasStatus.GRPCStatus()
	case errors.Is(err, context.Canceled):
		return status.New(codes.Canceled, context.Canceled.Error())
	case errors.Is(err, context.DeadlineExceeded):
		return status.New(codes.DeadlineExceeded, context.DeadlineExceeded.Error())
	}
	return status.New(codes.Unknown, err.Error())
}

// unaryDecodeError returns the status for a request that cannot be decoded. The text matches the version
// of grpc-go that etcd 3.7 was released with.
func unaryDecodeError(err error) error {
	return status.Error(codes.Internal, "grpc: error unmarshalling request: "+err.Error())
}
