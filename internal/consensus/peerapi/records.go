package peerapi

import (
	"context"
	"fmt"
	"net/http"
	"strconv"

	"go.uber.org/zap"

	"keelson/internal/base"
	"keelson/internal/base/errs"
	"keelson/internal/state/membership"
	"keelson/internal/storage/revlog"
)

// RecordsHandler sends a record of the revision log: RecordsPath?revision=MAIN&sub=SUB.
func RecordsHandler(local Local, lg *zap.Logger) MemberHandler {
	return (&handler{local: local, lg: lg}).record
}

func (h *handler) record(w http.ResponseWriter, r *http.Request, caller membership.Member) {
	cluster := h.local.ClusterID().String()
	if r.Header.Get(headerClusterID) != cluster {
		http.Error(w, textClusterMismatch, http.StatusPreconditionFailed)
		return
	}
	query := r.URL.Query() // FormValue would also read a multipart body, into temporary files
	main, err := strconv.ParseInt(query.Get("revision"), 10, 64)
	sub, badSub := strconv.ParseInt(query.Get("sub"), 10, 64)
	if err != nil || badSub != nil {
		http.Error(w, "revision and sub must be numbers", http.StatusBadRequest)
		return
	}
	b, err := h.local.Record(base.Revision{Main: main, Sub: sub})
	if err != nil {
		http.Error(w, err.Error(), http.StatusNotFound)
		return
	}
	Audit(h.lg, "sending a record to a member whose copy is damaged", r, caller, zap.Int64("revision", main))
	send(w, "application/octet-stream", b)
}

// Record fetches the record of a revision from another member and verifies its checksum.
func (c *Client) Record(
	ctx context.Context,
	url string,
	cluster base.ClusterID,
	rev base.Revision,
) (revlog.Record, error) {
	header := http.Header{}
	header.Set(headerClusterID, cluster.String())
	r, err := c.send(
		ctx,
		http.MethodGet,
		fmt.Sprintf("%s%s?revision=%d&sub=%d", url, RecordsPath, rev.Main, rev.Sub),
		header,
		nil,
		maxRecordReply,
	)
	switch {
	case err != nil:
		return revlog.Record{}, err
	case r.rejectedWith(http.StatusPreconditionFailed, textClusterMismatch):
		return revlog.Record{}, errs.ErrClusterIDMismatch
	case r.status != http.StatusOK:
		return revlog.Record{}, r.unexpected()
	}
	var record revlog.Record
	if err := revlog.DecodeRecord(r.body, &record); err != nil {
		return revlog.Record{}, r.invalid("%w", err)
	}
	if record.Rev != rev {
		return revlog.Record{}, r.invalid("the record has revision %v", record.Rev)
	}
	return record, nil
}
