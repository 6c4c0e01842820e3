package state

import (
	"errors"

	"keelson/internal/base"
	"keelson/internal/base/wire"
)

// Rules are the properties of one kind of request: what applying it does, and what is checked
// before. The zero value of a field means no restriction and no promise.
type Rules struct {
	// For the member that proposes the request:

	NeedsUser bool // refused without an authenticated user; not checked when it is applied
	Urgent    bool // allowed for longer while the member lags behind the log, see the feature gate PriorityRequests

	// For each member, before it applies the request:

	Quick   bool                              // usually takes microseconds
	Stores  bool                              // the revision log stores the content of the request
	Deletes func(body []byte) []base.KeyRange // the ranges it may delete: each key needs a tombstone

	// For the result of an entry, so they must be equal on all members. The functions are called in
	// this order. Refusal calls all but run before the request is proposed.

	root           bool               // only for users with the role root
	decode         func(*apply) error // for cost, may and run
	cost           func(*apply) int64 // bytes of the space quota; above 0 it is refused on NOSPACE
	stopsOnCorrupt bool               // refused while there is a CORRUPT alarm
	may            func(*apply) error // checks permissions, if run does not
	run            func(*apply) error // applies the request; a refusal is an *errs.Error
}

// kinds has a row for each kind of request in package wire.
var kinds = [...]*Rules{
	wire.KindRange: {stopsOnCorrupt: true, run: (*apply).readRange},
	wire.KindPut: {
		Quick: true, Stores: true,
		decode: (*apply).decodePut, cost: (*apply).putCost, stopsOnCorrupt: true, may: (*apply).mayPutIt, run: (*apply).put,
	},
	wire.KindDeleteRange: {
		Deletes: deletedByRange,
		decode:  (*apply).decodeDelete, stopsOnCorrupt: true, may: (*apply).mayDeleteIt, run: (*apply).deleteRange,
	},
	wire.KindTxn: {
		Quick: true, Stores: true, Deletes: deletedByTxn,
		decode: (*apply).decodeTxn, cost: (*apply).txnCost, stopsOnCorrupt: true, may: (*apply).mayTxnIt, run: (*apply).txn,
	},
	wire.KindCompaction: {stopsOnCorrupt: true, run: (*apply).compact},

	wire.KindLeaseGrant: {
		NeedsUser:      true,
		Quick:          true,
		cost:           (*apply).leaseCost,
		stopsOnCorrupt: true,
		run:            (*apply).leaseGrant,
	},
	wire.KindLeaseRevoke: {
		NeedsUser:      true,
		Urgent:         true,
		Stores:         true,
		stopsOnCorrupt: true,
		run:            (*apply).leaseRevoke,
	},
	wire.KindLeaseCheckpoint: {run: (*apply).leaseCheckpoint},

	wire.KindV2:                   {run: (*apply).v2},
	wire.KindAlarm:                {run: (*apply).alarm},
	wire.KindClusterVersionSet:    {run: (*apply).clusterVersion},
	wire.KindClusterMemberAttrSet: {run: (*apply).memberAttributes},
	wire.KindDowngradeInfoSet:     {run: (*apply).downgrade},
	wire.KindDowngradeVersionTest: {run: (*apply).nothing},

	wire.KindAuthEnable:     {root: true, run: ofAuth((*apply).enableAuth)},
	wire.KindAuthDisable:    {root: true, run: ofAuth((*apply).disableAuth)},
	wire.KindAuthenticate:   {run: ofAuth((*apply).authenticate)},
	wire.KindAuthStatus:     {run: ofAuth((*apply).authStatus)},
	wire.KindAuthUserAdd:    {root: true, run: ofAuth((*apply).addUser)},
	wire.KindAuthUserDelete: {root: true, run: ofAuth((*apply).deleteUser)},
	wire.KindAuthUserGet: {
		decode: (*apply).decodeUserGet,
		may:    (*apply).mayGetUser,
		run:    ofAuth((*apply).user),
	},
	wire.KindAuthUserChangePassword: {root: true, run: ofAuth((*apply).changePassword)},
	wire.KindAuthUserGrantRole:      {root: true, run: ofAuth((*apply).grantRole)},
	wire.KindAuthUserRevokeRole:     {root: true, run: ofAuth((*apply).revokeRole)},
	wire.KindAuthUserList:           {root: true, run: ofAuth((*apply).users)},
	wire.KindAuthRoleList:           {root: true, run: ofAuth((*apply).roles)},
	wire.KindAuthRoleAdd:            {root: true, run: ofAuth((*apply).addRole)},
	wire.KindAuthRoleDelete:         {root: true, run: ofAuth((*apply).deleteRole)},
	wire.KindAuthRoleGet: {
		decode: (*apply).decodeRoleGet,
		may:    (*apply).mayGetRole,
		run:    ofAuth((*apply).role),
	},
	wire.KindAuthRoleGrantPermission:  {root: true, run: ofAuth((*apply).grantPermission)},
	wire.KindAuthRoleRevokePermission: {root: true, run: ofAuth((*apply).revokePermission)},
}

// unknown are the rules for requests of a newer version.
var unknown = Rules{run: func(a *apply) error {
	return invalid(errors.New("the request is of an unknown kind"))
}}

// RulesOf returns the rules of a kind, never nil.
func RulesOf(k wire.Kind) *Rules {
	if uint32(k) < uint32(len(kinds)) && kinds[k] != nil {
		return kinds[k]
	}
	return &unknown
}
