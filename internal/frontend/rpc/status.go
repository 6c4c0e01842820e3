package rpc

import (
	"context"
	"errors"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"keelson/internal/base/errs"
)

// toStatus returns the status that the client gets for an error. Clients recognise errors by their
// text. So only the text of the refusal is sent, without what it was wrapped in for the log.
func toStatus(err error) *status.Status {
	var refusal *errs.Error
	var hasStatus interface{ GRPCStatus() *status.Status }
	switch {
	case errors.As(err, &refusal):
		return status.New(codes.Code(refusal.Code), refusal.Text)
	case errors.As(err, &hasStatus):
		return hasStatus.GRPCStatus()
	case errors.Is(err, context.Canceled):
		return status.New(codes.Canceled, context.Canceled.Error())
	case errors.Is(err, context.DeadlineExceeded):
		return status.New(codes.DeadlineExceeded, context.DeadlineExceeded.Error())
	}
	return status.New(codes.Unknown, err.Error())
}

// unaryDecodeError is the status for a request that cannot be decoded. The text is that of grpc-go
// when etcd 3.7 was released.
func unaryDecodeError(err error) error {
	return status.Error(codes.Internal, "grpc: error unmarshalling request: "+err.Error())
}
