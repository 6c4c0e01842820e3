package transfer

import (
	"fmt"

	"google.golang.org/protobuf/proto"

	pb "go.etcd.io/raft/v3/raftpb"

	"keelson/internal/state"
	"keelson/internal/state/alarm"
	"keelson/internal/state/lease"
	"keelson/internal/state/membership"
	"keelson/internal/storage/checkpoint"
)

// stores holds the parts of a state other than the key space.
type stores struct {
	leases  *lease.Store
	members *membership.Store
	alarms  *alarm.Store
	auth    []byte
}

func newStores() *stores {
	// The limits were checked when the entries were applied. The member enforces its own limits when it
	// restores the sections.
	return &stores{leases: lease.NewStore(0), members: membership.NewStore(0), alarms: alarm.NewStore()}
}

// readSections decodes the sections of a checkpoint, so that errors are found before the state
// is in use.
func readSections(ck *checkpoint.Checkpoint) (*stores, error) {
	s := newStores()
	for _, sec := range ck.Sections {
		var err error
		switch sec.Name {
		case state.SectionLeases:
			err = s.leases.Restore(sec.Data)
		case state.SectionMembers:
			err = s.members.Restore(sec.Data)
		case state.SectionAlarms:
			err = s.alarms.Restore(sec.Data)
		case state.SectionAuth:
			s.auth = sec.Data
			_, err = decodeAuth(sec.Data)
		}
		if err != nil {
			return nil, err
		}
	}
	return s, nil
}

// sections encodes the stores for a checkpoint.
func (s *stores) sections() ([]checkpoint.Section, error) {
	members, err := s.members.AppendTo(nil)
	if err != nil {
		return nil, err
	}
	out := []checkpoint.Section{
		{Name: state.SectionLeases, Data: s.leases.AppendTo(nil)},
		{Name: state.SectionMembers, Data: members},
		{Name: state.SectionAlarms, Data: s.alarms.AppendTo(nil)},
		{Name: state.SectionHashes},
	}
	if len(s.auth) > 0 {
		out = append(out, checkpoint.Section{Name: state.SectionAuth, Data: s.auth})
	}
	return out, nil
}

// checkSections checks that the required sections exist, and that the members match the
// configuration.
func checkSections(ck *checkpoint.Checkpoint) error {
	for _, name := range []string{state.SectionLeases, state.SectionMembers, state.SectionAlarms} {
		if _, ok := ck.Section(name); !ok {
			return fmt.Errorf("the snapshot has no section %q", name)
		}
	}
	s, err := readSections(ck)
	if err != nil {
		return err
	}
	var conf pb.ConfState
	if err := proto.Unmarshal(ck.ConfState, &conf); err != nil {
		return err
	}
	if have := s.members.ConfState(); !sameIDs(have.Voters, conf.Voters) || !sameIDs(have.Learners, conf.Learners) {
		return fmt.Errorf("the members are {%s}, the configuration is {%s}", confText(have), confText(&conf))
	}
	return nil
}
