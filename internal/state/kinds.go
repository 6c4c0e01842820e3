package state

import (
	"errors"

	"keelson/internal/base"
	"keelson/internal/base/wire"
)

// Rules describes one kind of request: what is checked first, and how it is applied. A field's zero
// value means no restriction and no guarantee.
type Rules struct {
	// These fields are used by the member that proposes the request.

	NeedsUser bool // rejected without an authenticated user; not checked again during apply
	Urgent    bool // still accepted when apply lags further behind; see the PriorityRequests feature gate

	// These fields are used by every member before it applies the request.

	Quick   func(body []byte) bool            // reports whether the request usually takes microseconds
	Stores  bool                              // the revision log stores the content of the request
	Deletes func(body []byte) []base.KeyRange // returns the ranges that may be deleted; each key needs a tombstone

	// The remaining fields determine an entry's result, so they must be the same on all members. They
	// are evaluated in the order listed. Before a request is proposed, the Authorize method evaluates all of
	// them except the run field.

	root           bool               // requires the root role
	decode         func(*apply) error // decodes the body for the cost, may and run functions
	cost           func(*apply) int64 // quota cost in bytes; if positive, NOSPACE rejects the request
	stopsOnCorrupt bool               // rejected while a CORRUPT alarm is active
	may            func(*apply) error // checks permissions, unless the run function does so itself
	run            func(*apply) error // applies the request; a rejection is an *errs.Error
}

func always([]byte) bool { return true }

// IsQuick reports whether the entry with the given data usually takes only microseconds to apply.
func IsQuick(data []byte) bool {
	kind, body := wire.FirstRequest(data)
	quick := RulesOf(kind).Quick
	return quick != nil && quick(body)
}

// kinds has a row for each kind of request in package wire.
var kinds = [...]*Rules{
	wire.KindRange: {stopsOnCorrupt: true, run: (*apply).readRange},
	wire.KindPut: {
		Quick: always, Stores: true,
		decode: (*apply).decodePut, cost: (*apply).putCost, stopsOnCorrupt: true,
		may: (*apply).mayPutIt, run: (*apply).put,
	},
	wire.KindDeleteRange: {
		Quick: wire.DeletesOneKey, Deletes: deletedByRange,
		decode: (*apply).decodeDelete, stopsOnCorrupt: true, may: (*apply).mayDeleteIt, run: (*apply).deleteRange,
	},
	wire.KindTxn: {
		Quick: wire.IsPointTxn, Stores: true, Deletes: deletedByTxn,
		decode: (*apply).decodeTxn, cost: (*apply).txnCost, stopsOnCorrupt: true,
		may: (*apply).mayTxnIt, run: (*apply).txn,
	},
	wire.KindCompaction: {stopsOnCorrupt: true, run: (*apply).compact},

	wire.KindLeaseGrant: {
		NeedsUser:      true,
		Quick:          always,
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

	wire.KindAuthEnable:     {root: true, run: authHandler((*apply).enableAuth)},
	wire.KindAuthDisable:    {root: true, run: authHandler((*apply).disableAuth)},
	wire.KindAuthenticate:   {run: authHandler((*apply).authenticate)},
	wire.KindAuthStatus:     {run: authHandler((*apply).authStatus)},
	wire.KindAuthUserAdd:    {root: true, run: authHandler((*apply).addUser)},
	wire.KindAuthUserDelete: {root: true, run: authHandler((*apply).deleteUser)},
	wire.KindAuthUserGet: {
		decode: (*apply).decodeUserGet,
		may:    (*apply).mayGetUser,
		run:    authHandler((*apply).user),
	},
	wire.KindAuthUserChangePassword: {root: true, run: authHandler((*apply).changePassword)},
	wire.KindAuthUserGrantRole:      {root: true, run: authHandler((*apply).grantRole)},
	wire.KindAuthUserRevokeRole:     {root: true, run: authHandler((*apply).revokeRole)},
	wire.KindAuthUserList:           {root: true, run: authHandler((*apply).users)},
	wire.KindAuthRoleList:           {root: true, run: authHandler((*apply).roles)},
	wire.KindAuthRoleAdd:            {root: true, run: authHandler((*apply).addRole)},
	wire.KindAuthRoleDelete:         {root: true, run: authHandler((*apply).deleteRole)},
	wire.KindAuthRoleGet: {
		decode: (*apply).decodeRoleGet,
		may:    (*apply).mayGetRole,
		run:    authHandler((*apply).role),
	},
	wire.KindAuthRoleGrantPermission:  {root: true, run: authHandler((*apply).grantPermission)},
	wire.KindAuthRoleRevokePermission: {root: true, run: authHandler((*apply).revokePermission)},
}

// unknown holds the rules for request kinds that were introduced by a newer version.
var unknown = Rules{run: func(a *apply) error {
	return invalid(errors.New("the request is of an unknown kind"))
}}

// RulesOf returns the rules for requests of kind k. It never returns nil.
func RulesOf(k wire.Kind) *Rules {
	if uint32(k) < uint32(len(kinds)) && kinds[k] != nil {
		return kinds[k]
	}
	return &unknown
}
