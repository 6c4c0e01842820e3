package wire

// Kind identifies the type of request in a raft entry by its field number in
// etcdserverpb.InternalRaftRequest. The value 0 means no request.
type Kind int32

// KindV2 is a request for the v2 store of etcd 3.5, see V2Request. We apply it but never propose
// it, because etcd 3.6 and 3.7 panic on most such requests.
const KindV2 Kind = 2

// The kinds of etcd 3.7. A kind that is not in this list must never be proposed, because members
// that run etcd would stop.
const (
	KindRange                    Kind = 3
	KindPut                      Kind = 4
	KindDeleteRange              Kind = 5
	KindTxn                      Kind = 6
	KindCompaction               Kind = 7
	KindLeaseGrant               Kind = 8
	KindLeaseRevoke              Kind = 9
	KindAlarm                    Kind = 10
	KindLeaseCheckpoint          Kind = 11
	KindAuthEnable               Kind = 1000
	KindAuthDisable              Kind = 1011
	KindAuthenticate             Kind = 1012
	KindAuthStatus               Kind = 1013
	KindAuthUserAdd              Kind = 1100
	KindAuthUserDelete           Kind = 1101
	KindAuthUserGet              Kind = 1102
	KindAuthUserChangePassword   Kind = 1103
	KindAuthUserGrantRole        Kind = 1104
	KindAuthUserRevokeRole       Kind = 1105
	KindAuthUserList             Kind = 1106
	KindAuthRoleList             Kind = 1107
	KindAuthRoleAdd              Kind = 1200
	KindAuthRoleDelete           Kind = 1201
	KindAuthRoleGet              Kind = 1202
	KindAuthRoleGrantPermission  Kind = 1203
	KindAuthRoleRevokePermission Kind = 1204
	KindClusterVersionSet        Kind = 1300
	KindClusterMemberAttrSet     Kind = 1301
	KindDowngradeInfoSet         Kind = 1302
	KindDowngradeVersionTest     Kind = 9900
)

// kinds describes each kind of request for metrics and logs. The table that says how requests are applied
// is in the state subsystem.
var kinds = [...]*struct {
	name string
	// For requests whose content is logged, these hold the field name and an empty request. Other requests
	// are not logged because they may contain passwords.
	field   string
	message func() described
}{
	KindV2:                       {name: "V2"},
	KindRange:                    {name: "Range", field: "range", message: message[RangeRequest]},
	KindPut:                      {name: "Put", field: "put", message: message[PutRequest]},
	KindDeleteRange:              {name: "DeleteRange", field: "delete_range", message: message[DeleteRangeRequest]},
	KindTxn:                      {name: "Txn", field: "txn", message: message[TxnRequest]},
	KindCompaction:               {name: "Compaction", field: "compaction", message: message[CompactionRequest]},
	KindLeaseGrant:               {name: "LeaseGrant", field: "lease_grant", message: message[LeaseGrantRequest]},
	KindLeaseRevoke:              {name: "LeaseRevoke", field: "lease_revoke", message: message[LeaseRevokeRequest]},
	KindAlarm:                    {name: "Alarm"},
	KindLeaseCheckpoint:          {name: "LeaseCheckpoint"},
	KindAuthEnable:               {name: "AuthEnable"},
	KindAuthDisable:              {name: "AuthDisable"},
	KindAuthenticate:             {name: "Authenticate"},
	KindAuthStatus:               {name: "AuthStatus"},
	KindAuthUserAdd:              {name: "AuthUserAdd"},
	KindAuthUserDelete:           {name: "AuthUserDelete"},
	KindAuthUserGet:              {name: "AuthUserGet"},
	KindAuthUserChangePassword:   {name: "AuthUserChangePassword"},
	KindAuthUserGrantRole:        {name: "AuthUserGrantRole"},
	KindAuthUserRevokeRole:       {name: "AuthUserRevokeRole"},
	KindAuthUserList:             {name: "AuthUserList"},
	KindAuthRoleList:             {name: "AuthRoleList"},
	KindAuthRoleAdd:              {name: "AuthRoleAdd"},
	KindAuthRoleDelete:           {name: "AuthRoleDelete"},
	KindAuthRoleGet:              {name: "AuthRoleGet"},
	KindAuthRoleGrantPermission:  {name: "AuthRoleGrantPermission"},
	KindAuthRoleRevokePermission: {name: "AuthRoleRevokePermission"},
	KindClusterVersionSet:        {name: "ClusterVersionSet"},
	KindClusterMemberAttrSet:     {name: "ClusterMemberAttrSet"},
	KindDowngradeInfoSet:         {name: "DowngradeInfoSet"},
	KindDowngradeVersionTest:     {name: "DowngradeVersionTest"},
}

// described is a request whose content may be logged.
type described interface {
	UnmarshalWire([]byte) error
	Describe() string
}

func message[M any, P interface {
	*M
	described
}]() described {
	return P(new(M))
}

// Known reports whether k is one of the kinds above.
func (k Kind) Known() bool { return uint32(k) < uint32(len(kinds)) && kinds[k] != nil }

// String returns the name of the kind in metrics.
func (k Kind) String() string {
	if !k.Known() {
		return "Unknown"
	}
	return kinds[k].name
}
