package state

import (
	"encoding/json"
	"fmt"
	"regexp"
	"strconv"

	"keelson/internal/base"
	"keelson/internal/base/wire"
)

// These are the paths at which etcd 3.5 keeps cluster metadata in its v2 store. Clients of the v2 API cannot
// write to these paths, because client keys are stored under /1.
const v2VersionPath = "/0/version"

var v2AttributesPath = regexp.MustCompile(`^/0/members/([[:xdigit:]]{1,16})/attributes$`)

// v2 applies a request for etcd's v2 store. Member attributes and the cluster version take effect
// like their v3 counterparts. We have no v2 key space, so a write to it is skipped and reported in
// the result. Such a write must not stop the member: the entry is committed, and the v3 data is unaffected.
func (a *apply) v2() error {
	var r wire.V2Request
	if err := r.UnmarshalWire(a.body); err != nil {
		return invalid(err)
	}
	switch class := classifyV2(&r); {
	case class != MembershipEntry:
		a.res.SkippedV2Write = class == V2WriteEntry
		return nil
	case r.Path == v2VersionPath:
		a.setVersion(string(r.Value))
		return nil
	}
	return a.v2Attributes(v2AttributesPath.FindStringSubmatch(r.Path)[1], r.Value)
}

func classifyV2(r *wire.V2Request) EntryClass {
	switch {
	case r.Method == "QGET", r.Method == "SYNC": // a quorum read, and the expiry of v2 keys
		return OtherEntry
	case r.Method == "PUT" && (r.Path == v2VersionPath || v2AttributesPath.MatchString(r.Path)):
		return MembershipEntry
	}
	return V2WriteEntry
}

func (a *apply) v2Attributes(hexID string, value []byte) error {
	id, _ := strconv.ParseUint(hexID, 16, 64) // the pattern admits only valid numbers
	var attributes struct {
		Name       string   `json:"name"`
		ClientURLs []string `json:"clientURLs"`
	}
	if err := json.Unmarshal(value, &attributes); err != nil {
		return invalid(fmt.Errorf("attributes of member %s: %w", hexID, err))
	}
	return a.setAttributes(base.MemberID(id), attributes.Name, attributes.ClientURLs)
}
