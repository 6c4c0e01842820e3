package wire

import (
	"fmt"
	"strings"
)

// The descriptions below are for logs and use the protobuf text format, like etcd's log lines. They
// include the sizes of values rather than the values, because more people can read the logs than the
// data. Their length is bounded.
const (
	describedKeyBytes = 256
	describedOps      = 64       // operations or compares of one list
	describedDepth    = 4        // nested transactions
	describedBytes    = 32 << 10 // after this many bytes no more operations or compares are added
)

// description builds the text that describes a request. Like protobuf, it omits fields with zero values.
type description struct{ strings.Builder }

func (d *description) bytes(name string, b []byte) {
	switch {
	case len(b) > describedKeyBytes:
		fmt.Fprintf(d, "%s:%q... %s_size:%d ", name, b[:describedKeyBytes], name, len(b))
	case len(b) > 0:
		fmt.Fprintf(d, "%s:%q ", name, b)
	}
}

func (d *description) number(name string, n int64) {
	if n != 0 {
		fmt.Fprintf(d, "%s:%d ", name, n)
	}
}

func (d *description) flag(name string, on bool) {
	if on {
		d.WriteString(name + ":true ")
	}
}

// Describe formats the request for a log, omitting its value.
func (m *PutRequest) Describe() string {
	var d description
	d.put(m)
	return d.String()
}

func (d *description) put(m *PutRequest) {
	d.bytes("key", m.Key)
	d.number("value_size", int64(len(m.Value)))
	d.number("lease", int64(m.Lease))
	d.flag("prev_kv", m.PrevKV)
	d.flag("ignore_value", m.IgnoreValue)
	d.flag("ignore_lease", m.IgnoreLease)
}

// Describe formats the whole request for a log.
func (m *RangeRequest) Describe() string {
	var d description
	d.rangeRequest(m)
	return d.String()
}

func (d *description) rangeRequest(m *RangeRequest) {
	d.bytes("key", m.Key)
	d.bytes("range_end", m.RangeEnd)
	d.number("limit", m.Limit)
	d.number("revision", m.Revision)
	if name, ok := map[int32]string{1: "ASCEND", 2: "DESCEND"}[m.SortOrder]; ok {
		d.WriteString("sort_order:" + name + " ")
	}
	if name, ok := map[int32]string{1: "VERSION", 2: "CREATE", 3: "MOD", 4: "VALUE"}[m.SortTarget]; ok {
		d.WriteString("sort_target:" + name + " ")
	}
	d.flag("serializable", m.Serializable)
	d.flag("keys_only", m.KeysOnly)
	d.flag("count_only", m.CountOnly)
	d.number("min_mod_revision", m.MinModRevision)
	d.number("max_mod_revision", m.MaxModRevision)
	d.number("min_create_revision", m.MinCreateRevision)
	d.number("max_create_revision", m.MaxCreateRevision)
}

// Describe formats the whole request for a log.
func (m *DeleteRangeRequest) Describe() string {
	var d description
	d.deleteRange(m)
	return d.String()
}

func (d *description) deleteRange(m *DeleteRangeRequest) {
	d.bytes("key", m.Key)
	d.bytes("range_end", m.RangeEnd)
	d.flag("prev_kv", m.PrevKV)
}

// Describe formats the request for a log, omitting the values that it puts or compares.
func (m *TxnRequest) Describe() string {
	var d description
	d.txn(m, describedDepth)
	return d.String()
}

func (d *description) txn(m *TxnRequest, depth int) {
	if depth == 0 {
		d.WriteString("... ")
		return
	}
	for i := range m.Compare {
		if i == describedOps || d.Len() > describedBytes {
			fmt.Fprintf(d, "and %d more compares ", len(m.Compare)-i)
			break
		}
		d.compare(&m.Compare[i])
	}
	d.ops("success", m.Success, depth)
	d.ops("failure", m.Failure, depth)
}

func (d *description) compare(c *Compare) {
	d.WriteString("compare:<")
	results := map[int32]string{CompareGreater: "GREATER", CompareLess: "LESS", CompareNotEqual: "NOT_EQUAL"}
	if name, ok := results[c.Result]; ok {
		d.WriteString("result:" + name + " ")
	}
	targets := map[int32]string{CompareCreate: "CREATE", CompareMod: "MOD", CompareValue: "VALUE", CompareLease: "LEASE"}
	if name, ok := targets[c.Target]; ok {
		d.WriteString("target:" + name + " ")
	}
	d.bytes("key", c.Key)
	d.bytes("range_end", c.RangeEnd)
	d.number("version", c.Version)
	d.number("create_revision", c.CreateRevision)
	d.number("mod_revision", c.ModRevision)
	d.number("value_size", int64(len(c.Value)))
	d.number("lease", int64(c.Lease))
	d.WriteString("> ")
}

func (d *description) ops(name string, ops []RequestOp, depth int) {
	for i := range ops {
		if i == describedOps || d.Len() > describedBytes {
			fmt.Fprintf(d, "and %d more operations ", len(ops)-i)
			return
		}
		d.WriteString(name + ":<")
		switch op := &ops[i]; {
		case op.Range != nil:
			d.WriteString("request_range:<")
			d.rangeRequest(op.Range)
		case op.Put != nil:
			d.WriteString("request_put:<")
			d.put(op.Put)
		case op.DeleteRange != nil:
			d.WriteString("request_delete_range:<")
			d.deleteRange(op.DeleteRange)
		case op.Txn != nil:
			d.WriteString("request_txn:<")
			d.txn(op.Txn, depth-1)
		}
		d.WriteString("> > ")
	}
}

// Describe formats the whole request for a log.
func (m *CompactionRequest) Describe() string {
	return fmt.Sprintf("revision:%d physical:%t ", m.Revision, m.Physical)
}

// Describe formats the whole request for a log.
func (m *LeaseGrantRequest) Describe() string {
	return fmt.Sprintf("TTL:%d ID:%d ", m.TTL, int64(m.ID))
}

// Describe formats the whole request for a log.
func (m *LeaseRevokeRequest) Describe() string { return fmt.Sprintf("ID:%d ", int64(m.ID)) }

// DescribeRaftRequest formats the request in a raft entry for a log.
func DescribeRaftRequest(data []byte) string {
	r, err := ParseRaftRequest(data)
	if err != nil {
		return fmt.Sprintf("not readable, %d bytes", len(data))
	}
	header := fmt.Sprintf("header:<ID:%d > ", r.Header.ID)
	if r.Kind.Known() && kinds[r.Kind].message != nil && (r.Kind != KindTxn || !IsLongTxn(r.Body)) {
		m := kinds[r.Kind].message()
		if m.UnmarshalWire(r.Body) == nil {
			return header + kinds[r.Kind].field + ":<" + m.Describe() + ">"
		}
	}
	return header + fmt.Sprintf("kind:%d size:%d ", r.Kind, len(r.Body))
}
