package compat

import (
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/server/v3/etcdserver/api/v3election/v3electionpb"
	"go.etcd.io/etcd/server/v3/etcdserver/api/v3lock/v3lockpb"
	"google.golang.org/grpc/health/grpc_health_v1"
)

var (
	rpcHash        = rpc[pb.HashRequest, pb.HashResponse]("/etcdserverpb.Maintenance/Hash")
	rpcSnapshot    = rpc[pb.SnapshotRequest, pb.SnapshotResponse]("/etcdserverpb.Maintenance/Snapshot")
	rpcObserve     = rpc[v3electionpb.LeaderRequest, v3electionpb.LeaderResponse]("/v3electionpb.Election/Observe")
	rpcHealthWatch = rpc[grpc_health_v1.HealthCheckRequest, grpc_health_v1.HealthCheckResponse](
		"/grpc.health.v1.Health/Watch",
	)
	rpcHealthList = rpc[grpc_health_v1.HealthListRequest, grpc_health_v1.HealthListResponse](
		"/grpc.health.v1.Health/List",
	)
)

func putOf(key string) *pb.RequestOp {
	return &pb.RequestOp{Request: &pb.RequestOp_RequestPut{RequestPut: &pb.PutRequest{Key: []byte(key)}}}
}

func rangeOf(key string, serializable bool) *pb.RequestOp {
	request := &pb.RangeRequest{Key: []byte(key), Serializable: serializable}
	return &pb.RequestOp{Request: &pb.RequestOp_RequestRange{RequestRange: request}}
}

func watchOf(key string) *pb.WatchRequest {
	create := &pb.WatchCreateRequest{Key: []byte(key)}
	return &pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: create}}
}

// everyCall returns one call for each RPC. If the server handles an RPC differently depending on the request,
// there is one call for each case.
func everyCall(at string) []question {
	key, name := []byte("every"), []byte("every")
	leaderKey := &v3electionpb.LeaderKey{Name: name, Key: []byte("every/1"), Rev: 1, Lease: 1}
	calls := []one{
		{rpcRange, &pb.RangeRequest{Key: key}},
		{rpcRange, &pb.RangeRequest{Key: key, Serializable: true}},
		{rpcPut, &pb.PutRequest{Key: key}},
		{rpcPut, &pb.PutRequest{}},
		{rpcDelete, &pb.DeleteRangeRequest{Key: key}},
		{rpcTxn, &pb.TxnRequest{Success: []*pb.RequestOp{putOf("every")}}},
		{rpcTxn, &pb.TxnRequest{Success: []*pb.RequestOp{rangeOf("every", false)}}},
		{rpcTxn, &pb.TxnRequest{Success: []*pb.RequestOp{rangeOf("every", true)}}},
		{rpcCompact, &pb.CompactionRequest{Revision: 1}},
		{rpcGrant, &pb.LeaseGrantRequest{ID: 7, TTL: 100}},
		{rpcRevoke, &pb.LeaseRevokeRequest{ID: 77}},
		{rpcTimeToLive, &pb.LeaseTimeToLiveRequest{ID: 70, Keys: true}},
		{rpcTimeToLive, &pb.LeaseTimeToLiveRequest{ID: 77}},
		{rpcLeases, &pb.LeaseLeasesRequest{}},
		{rpcMemberList, &pb.MemberListRequest{}},
		{rpcMemberList, &pb.MemberListRequest{Linearizable: true}},
		{rpcMemberAdd, &pb.MemberAddRequest{PeerURLs: []string{"bad"}}},
		{rpcMemberAdd, &pb.MemberAddRequest{PeerURLs: []string{"http://127.0.0.1:1"}}},
		{rpcMemberAdd, &pb.MemberAddRequest{PeerURLs: []string{"http://127.0.0.1:1"}, IsLearner: true}},
		{rpcMemberRemove, &pb.MemberRemoveRequest{ID: 12345}},
		{rpcMemberUpdate, &pb.MemberUpdateRequest{ID: 12345, PeerURLs: []string{"http://127.0.0.1:1"}}},
		{rpcMemberPromote, &pb.MemberPromoteRequest{ID: 12345}},
		{rpcAlarm, &pb.AlarmRequest{}},
		{rpcAlarm, &pb.AlarmRequest{Action: pb.AlarmRequest_DEACTIVATE, MemberID: 12345, Alarm: pb.AlarmType_NOSPACE}},
		{rpcStatus, &pb.StatusRequest{}},
		{rpcDefragment, &pb.DefragmentRequest{}},
		{rpcHash, &pb.HashRequest{}},
		{rpcHashKV, &pb.HashKVRequest{}},
		{rpcHashKV, &pb.HashKVRequest{Revision: 1 << 40}},
		{rpcMoveLeader, &pb.MoveLeaderRequest{TargetID: 12345}},
		{rpcDowngrade, &pb.DowngradeRequest{Version: "3.6"}},
		{rpcDowngrade, &pb.DowngradeRequest{Version: "3.5"}},
		{rpcDowngrade, &pb.DowngradeRequest{Version: "x"}},
		{rpcDowngrade, &pb.DowngradeRequest{Action: pb.DowngradeRequest_ENABLE, Version: "3.5"}},
		{rpcDowngrade, &pb.DowngradeRequest{Action: pb.DowngradeRequest_CANCEL}},
		{rpcDowngrade, &pb.DowngradeRequest{Action: 9}},
		{rpcLock, &v3lockpb.LockRequest{Name: name}},
		{rpcUnlock, &v3lockpb.UnlockRequest{Key: name}},
		{rpcCampaign, &v3electionpb.CampaignRequest{Name: name}},
		{rpcProclaim, &v3electionpb.ProclaimRequest{Leader: leaderKey}},
		{rpcProclaim, &v3electionpb.ProclaimRequest{}},
		{rpcLeader, &v3electionpb.LeaderRequest{Name: name}},
		{rpcResign, &v3electionpb.ResignRequest{Leader: leaderKey}},
		{rpcHealth, &grpc_health_v1.HealthCheckRequest{}},
		{rpcHealth, &grpc_health_v1.HealthCheckRequest{Service: "etcd"}},
		{rpcHealthList, &grpc_health_v1.HealthListRequest{}},
		{rpcAuthEnable, &pb.AuthEnableRequest{}},
		{rpcAuthDisable, &pb.AuthDisableRequest{}},
		{rpcAuthStatus, &pb.AuthStatusRequest{}},
		{rpcAuthenticate, &pb.AuthenticateRequest{Name: "root"}},
		{rpcUserAdd, &pb.AuthUserAddRequest{}},
		{rpcUserGet, &pb.AuthUserGetRequest{Name: "nobody"}},
		{rpcUserList, &pb.AuthUserListRequest{}},
		{rpcUserDelete, &pb.AuthUserDeleteRequest{Name: "nobody"}},
		{rpcChangePassword, &pb.AuthUserChangePasswordRequest{Name: "nobody"}},
		{rpcGrantRole, &pb.AuthUserGrantRoleRequest{User: "nobody"}},
		{rpcRevokeRole, &pb.AuthUserRevokeRoleRequest{Name: "nobody"}},
		{rpcRoleAdd, &pb.AuthRoleAddRequest{}},
		{rpcRoleGet, &pb.AuthRoleGetRequest{Role: "nobody"}},
		{rpcRoleList, &pb.AuthRoleListRequest{}},
		{rpcRoleDelete, &pb.AuthRoleDeleteRequest{Role: "nobody"}},
		{rpcGrantPermission, &pb.AuthRoleGrantPermissionRequest{Name: "nobody"}},
		{rpcRevokePermission, &pb.AuthRoleRevokePermissionRequest{Role: "nobody"}},
	}
	streams := []one{
		{rpcRangeStream, &pb.RangeRequest{Key: key}},
		{rpcRangeStream, &pb.RangeRequest{Key: key, Serializable: true}},
		{rpcWatch, watchOf("every")},
		{rpcKeepAlive, &pb.LeaseKeepAliveRequest{ID: 70}},
		{rpcKeepAlive, &pb.LeaseKeepAliveRequest{ID: 77}},
		{rpcSnapshot, &pb.SnapshotRequest{}},
		{rpcObserve, &v3electionpb.LeaderRequest{Name: name}},
		{rpcHealthWatch, &grpc_health_v1.HealthCheckRequest{}},
		{rpcHealthWatch, &grpc_health_v1.HealthCheckRequest{Service: "etcd"}},
	}
	var out []question
	for i, c := range append(calls, streams...) {
		out = append(
			out,
			question{
				at:      at,
				m:       c.m,
				request: equally(c.request),
				note:    "{" + messageText(c.request) + "}",
				stream:  i >= len(calls),
			},
		)
	}
	return out
}

// asked returns the questions with the given change applied to each of them.
func asked(questions []question, change func(q *question)) []question {
	out := make([]question, len(questions))
	for i, q := range questions {
		change(&q)
		out[i] = q
	}
	return out
}
