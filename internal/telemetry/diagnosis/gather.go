package diagnosis

import (
	"cmp"
	"context"
	"errors"
	"regexp"
	"slices"
	"strconv"
	"sync"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	keelsonv1 "keelson/api/keelson/v1"
)

// maxAsked limits how many advertised URLs Gather asks. Further members are left as the first survey describes them.
const maxAsked = 32

// Ask returns the survey of the member at an endpoint, which the caller then owns. It must limit its own duration, and
// is called from several goroutines at once.
type Ask func(ctx context.Context, endpoint string) (*keelsonv1.SurveyResponse, error)

// Gather collects a survey from a client's endpoints. One endpoint is enough if it runs Keelson. Members whose reports
// are still missing are then asked at their advertised URLs, because the client may reach them although the endpoints
// cannot: they may be on the other side of a partition, or run etcd.
//
// If no endpoint returns the membership, the error joins those of all endpoints.
func Gather(ctx context.Context, endpoints []string, ask Ask) (*keelsonv1.SurveyResponse, error) {
	surveys, errs := askAll(ctx, endpoints, ask)
	given := surveys
	best := chooseSurvey(surveys)
	if best == nil {
		return nil, cmp.Or(errors.Join(errs...), errors.New("no endpoint has returned the list of members"))
	}
	for i, s := range surveys {
		switch {
		case s == best || s.GetClusterId() == 0 || best.GetClusterId() == 0:
		case s.GetClusterId() != best.GetClusterId():
			best.ForeignEndpoints = append(best.ForeignEndpoints, endpoints[i])
		default:
			merge(best, s)
		}
	}

	var members []*keelsonv1.SurveyedMember
	var urls []string
	failures := map[*keelsonv1.SurveyedMember]error{}
	for _, m := range best.GetMembers() {
		for _, url := range m.GetClientUrls() {
			if i := slices.IndexFunc(endpoints, sameAddress(url)); i >= 0 && errs[i] != nil {
				m.EndpointFailure = status.Convert(errs[i]).Message()
			}
		}
		if m.GetReport() != nil || len(m.GetClientUrls()) == 0 || len(urls) == maxAsked {
			continue
		}
		if i := slices.IndexFunc(endpoints, sameAddress(m.GetClientUrls()[0])); i >= 0 {
			failures[m] = errs[i]
			continue
		}
		members, urls = append(members, m), append(urls, m.GetClientUrls()[0])
	}
	surveys, errs = askAll(ctx, urls, ask)
	for i, s := range surveys {
		if s != nil && s.GetClusterId() == best.GetClusterId() {
			merge(best, s)
		}
		failures[members[i]] = errs[i]
	}
	for _, m := range best.GetMembers() {
		noteFailure(m, failures[m])
	}
	// A member that was removed does not know it at first, and goes on reporting its old membership.
	current := chooseSurvey(append([]*keelsonv1.SurveyResponse{best}, surveys...))
	if current != best && find(current, best.GetMemberId()) == nil {
		current.ForeignEndpoints = best.GetForeignEndpoints()
		best = current
	}
	for i, s := range given {
		if s.GetMemberId() != 0 && s.GetClusterId() == best.GetClusterId() && find(best, s.GetMemberId()) == nil {
			best.RemovedEndpoints = append(best.RemovedEndpoints, endpoints[i])
		}
	}
	return best, nil
}

var scheme = regexp.MustCompile(`^\w+://`)

func sameAddress(url string) func(string) bool {
	address := scheme.ReplaceAllString(url, "")
	return func(endpoint string) bool { return scheme.ReplaceAllString(endpoint, "") == address }
}

func askAll(ctx context.Context, endpoints []string, ask Ask) ([]*keelsonv1.SurveyResponse, []error) {
	surveys, errs := make([]*keelsonv1.SurveyResponse, len(endpoints)), make([]error, len(endpoints))
	var wg sync.WaitGroup
	for i, endpoint := range endpoints {
		wg.Go(func() {
			s, err := ask(ctx, endpoint)
			if err != nil {
				errs[i] = err
				return
			}
			surveys[i] = s
		})
	}
	wg.Wait()
	return surveys, errs
}

// chooseSurvey returns the survey with the most current membership in the cluster of the first endpoint that has one.
// Failing that, it returns the first survey of a machine without a member, or nil.
func chooseSurvey(surveys []*keelsonv1.SurveyResponse) (best *keelsonv1.SurveyResponse) {
	applied := func(s *keelsonv1.SurveyResponse) uint64 {
		return find(s, s.GetMemberId()).GetReport().GetAppliedIndex()
	}
	for _, s := range surveys {
		switch {
		case s == nil || s.GetPartial():
		case best == nil, len(best.GetMembers()) == 0 && len(s.GetMembers()) > 0:
			best = s
		case s.GetClusterId() == best.GetClusterId() && applied(s) > applied(best):
			best = s
		}
	}
	return best
}

func find(s *keelsonv1.SurveyResponse, id uint64) *keelsonv1.SurveyedMember {
	for _, m := range s.GetMembers() {
		if m.GetId() == id {
			return m
		}
	}
	return nil
}

// merge adds what another survey of the same cluster knows. It keeps the reason why a member could not be reached, even
// if the other survey has its report, because that is the cause of a partition.
func merge(into, from *keelsonv1.SurveyResponse) {
	if into.GetAutopilot() == nil || !into.GetAutopilot().GetOpen() && from.GetAutopilot().GetOpen() {
		into.Autopilot = from.GetAutopilot()
	}
	for _, m := range into.GetMembers() {
		other := find(from, m.GetId())
		if other == nil || m.GetReport() != nil {
			continue
		}
		m.Report, m.Etcd = other.GetReport(), m.GetEtcd() || other.GetEtcd()
		isTelling := other.GetReach() == keelsonv1.SurveyedMember_RESPONDED && other.GetReport() == nil ||
			other.GetReach() == keelsonv1.SurveyedMember_REFUSED && m.GetReach() != keelsonv1.SurveyedMember_RESPONDED
		if isTelling || m.GetReach() == keelsonv1.SurveyedMember_NOT_ASKED {
			m.Reach, m.Failure = other.GetReach(), other.GetFailure()
		}
	}
}

// noteFailure records the client's error, unless a member has asked too. Its result says more about the cluster.
func noteFailure(m *keelsonv1.SurveyedMember, err error) {
	if err != nil && m.GetReach() == keelsonv1.SurveyedMember_NOT_ASKED {
		m.Reach, m.Failure = keelsonv1.SurveyedMember_FAILED, status.Convert(err).Message()
	}
}

// AskGRPC returns the survey of the member behind a connection. If that member runs etcd, the survey is made from its
// member list and its own status.
func AskGRPC(ctx context.Context, conn grpc.ClientConnInterface) (*keelsonv1.SurveyResponse, error) {
	s, err := keelsonv1.NewOperationsClient(conn).Survey(ctx, &keelsonv1.SurveyRequest{})
	if status.Code(err) != codes.Unimplemented {
		return s, err
	}
	// A learner rejects the first call, and a member with authentication may reject the second.
	list, listErr := pb.NewClusterClient(conn).MemberList(ctx, &pb.MemberListRequest{})
	st, statusErr := pb.NewMaintenanceClient(conn).Status(ctx, &pb.StatusRequest{})
	if listErr != nil && statusErr != nil {
		return nil, listErr
	}
	header := cmp.Or(list.GetHeader(), st.GetHeader())
	s = &keelsonv1.SurveyResponse{ClusterId: header.GetClusterId(), MemberId: header.GetMemberId()}
	for _, m := range list.GetMembers() {
		s.Members = append(s.Members, &keelsonv1.SurveyedMember{
			Id: m.GetID(), Name: m.GetName(), PeerUrls: m.GetPeerURLs(), ClientUrls: m.GetClientURLs(),
			Learner: m.GetIsLearner(),
		})
	}
	own := find(s, s.GetMemberId())
	if own == nil {
		own = &keelsonv1.SurveyedMember{Id: s.GetMemberId()}
		s.Members, s.Partial = []*keelsonv1.SurveyedMember{own}, true
	}
	own.Reach, own.Etcd = keelsonv1.SurveyedMember_RESPONDED, true
	if statusErr == nil {
		own.Report = etcdReport(st)
	}
	return s, nil
}

// alarmText matches an alarm in the errors of etcd's status. Listing the alarms would need a leader.
var alarmText = regexp.MustCompile(`(?:memberID:\s*(\d+)\s+)?alarm:\s*(\w+)`)

func etcdReport(st *pb.StatusResponse) *keelsonv1.MemberReport {
	r := &keelsonv1.MemberReport{
		MemberId: st.GetHeader().GetMemberId(), Version: st.GetVersion(),
		Leader: st.GetLeader(), Term: st.GetRaftTerm(), AppliedIndex: st.GetRaftAppliedIndex(),
		Revision: st.GetHeader().GetRevision(),
		DbSize:   st.GetDbSize(), DbSizeInUse: st.GetDbSizeInUse(), Quota: max(st.GetDbSizeQuota(), 0),
	}
	for _, text := range st.GetErrors() {
		if found := alarmText.FindStringSubmatch(text); found != nil {
			id, _ := strconv.ParseUint(found[1], 10, 64) // The ID is 0 if the alarm names no member.
			r.Alarms = append(r.Alarms, &keelsonv1.ReportedAlarm{Kind: found[2], MemberId: id})
		}
	}
	return r
}
