package etcdctl

import (
	"context"

	keelsonv1 "keelson/api/keelson/v1"
)

func (*fakeOperations) History(context.Context, *keelsonv1.HistoryRequest) (*keelsonv1.HistoryResponse, error) {
	versions := []*keelsonv1.KeyVersion{{Revision: 4, UnixMs: frozenClock{}.Now().UnixMilli()}, {Revision: 2}}
	return &keelsonv1.HistoryResponse{Revision: 4, Versions: versions}, nil
}

func (*fakeOperations) RevisionAt(
	context.Context,
	*keelsonv1.RevisionAtRequest,
) (*keelsonv1.RevisionAtResponse, error) {
	return &keelsonv1.RevisionAtResponse{CompactRevision: 3}, nil
}
