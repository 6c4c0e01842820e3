package etcdctl

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"net"
	"strings"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/encoding/protojson"

	keelsonv1 "keelson/api/keelson/v1"
)

// threeMembers returns the survey of a healthy cluster that m1 leads.
func threeMembers() *keelsonv1.SurveyResponse {
	s := &keelsonv1.SurveyResponse{ClusterId: 0xc1, MemberId: 1}
	for id := uint64(1); id <= 3; id++ {
		s.Members = append(s.Members, &keelsonv1.SurveyedMember{
			Id: id, Name: fmt.Sprint("m", id), Reach: keelsonv1.SurveyedMember_RESPONDED,
			PeerUrls:   []string{fmt.Sprintf("http://10.0.0.%d:2380", id)},
			ClientUrls: []string{fmt.Sprintf("http://10.0.0.%d:2379", id)},
			Report: &keelsonv1.MemberReport{
				MemberId: id, Version: "1.0.0", UptimeMs: 600_000, Leader: 1, AppliedIndex: 100 - id, Revision: 42,
				DbSize: 30e6, DbSizeInUse: 25e6, Quota: 2e9, Resources: &keelsonv1.Resources{SyncP99Us: 1800},
			},
		})
	}
	return s
}

// fakeSurvey returns the HTTP body for threeMembers after a change.
func fakeSurvey(change func([]*keelsonv1.SurveyedMember)) json.RawMessage {
	s := threeMembers()
	change(s.GetMembers())
	body, err := protojson.Marshal(s)
	must(err)
	return body
}

// loseMembers makes the members at the given indexes look as if they stopped five minutes ago.
func loseMembers(members []*keelsonv1.SurveyedMember, indexes ...int) {
	leader := members[0].GetReport()
	for _, i := range indexes {
		members[i].Report, members[i].Reach = nil, keelsonv1.SurveyedMember_REFUSED
		leader.Contacts = append(leader.Contacts, &keelsonv1.Contact{MemberId: members[i].GetId(), SilentMs: 300_000})
	}
}

type surveyServer struct {
	keelsonv1.UnimplementedOperationsServer
}

func (surveyServer) Survey(context.Context, *keelsonv1.SurveyRequest) (*keelsonv1.SurveyResponse, error) {
	return threeMembers(), nil
}

func TestClusterStatusWithoutHTTP(t *testing.T) {
	listen := func() net.Listener {
		listener, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { listener.Close() })
		return listener
	}
	onlyGRPC, frozen := listen(), listen()
	server := grpc.NewServer()
	keelsonv1.RegisterOperationsServer(server, surveyServer{})
	go server.Serve(onlyGRPC) //nolint:errcheck // it ends with Stop
	defer server.Stop()

	for flags, want := range map[string]string{
		"--dial-timeout=1m --command-timeout=1m --endpoints=" + onlyGRPC.Addr().String(): "The cluster is healthy",
		"--dial-timeout=50ms --endpoints=" + frozen.Addr().String():                      "no endpoint has returned",
	} {
		var out bytes.Buffer
		Main(strings.Fields("cluster status "+flags), Process{
			Stdout: &out, Stderr: &out, Clock: frozenClock{}, Dial: (&net.Dialer{}).DialContext,
		})
		if !strings.Contains(out.String(), want) {
			t.Errorf("cluster status %s printed %q, want %q", flags, &out, want)
		}
	}
}
