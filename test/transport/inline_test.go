package transport

import (
	"sync"

	"google.golang.org/grpc/codes"
	testpb "google.golang.org/grpc/interop/grpc_testing"
	"google.golang.org/grpc/mem"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"keelson/internal/frontend/grpcserver"
)

// badProto returns grpc-go's status for a message that cannot be decoded.
func badProto(err error) error {
	return status.Errorf(codes.Internal, "grpc: failed to unmarshal the received message: %v", err)
}

// wanted returns the status that a request asks for as an error, or nil if there is none.
func wanted(s *testpb.EchoStatus) error {
	if s.GetCode() == 0 {
		return nil
	}
	return status.Error(codes.Code(s.Code), s.Message)
}

// inlineUnaryCall implements UnaryCall of the interop service as an inline handler.
func inlineUnaryCall(c *grpcserver.Call) {
	var in testpb.SimpleRequest
	if err := proto.Unmarshal(c.Message(), &in); err != nil {
		c.Fail(badProto(err))
		return
	}
	if err := wanted(in.ResponseStatus); err != nil {
		c.Fail(err)
		return
	}
	resp := body(&testpb.SimpleResponse{Payload: &testpb.Payload{Body: make([]byte, in.ResponseSize)}})
	if len(resp) < 4096 {
		c.Reply(resp)
		return
	}
	c.ReplyBuffer(mem.SliceBuffer(resp))
}

// queueLimit is the number of bytes in the engine's queue at which inline streams wait for the
// client.
const queueLimit = 64 << 10

// inlineOutput implements StreamingOutputCall and FullDuplexCall as inline streams. It sends the
// requested responses in order, as fast as the client reads.
type inlineOutput struct {
	stream *grpcserver.Stream

	mu      sync.Mutex
	sizes   []int32 // sizes of the next responses
	waiting bool    // whether the stream is waiting for OnDrain
	ended   bool    // the client has finished sending, or err is set
	err     error   // ends the stream after the responses
	over    bool
}

func openOutput(s *grpcserver.Stream) (grpcserver.StreamHandler, error) {
	return &inlineOutput{stream: s}, nil
}

func (o *inlineOutput) Message(b []byte) {
	var in testpb.StreamingOutputCallRequest
	err := proto.Unmarshal(b, &in)
	if err != nil {
		err = badProto(err)
	} else {
		err = wanted(in.ResponseStatus)
	}
	o.mu.Lock()
	if !o.ended {
		o.ended, o.err = err != nil, err
		if err == nil {
			for _, p := range in.ResponseParameters {
				o.sizes = append(o.sizes, p.Size)
			}
		}
	}
	o.mu.Unlock()
	o.pump()
}

func (o *inlineOutput) HalfClosed() {
	o.mu.Lock()
	o.ended = true
	o.mu.Unlock()
	o.pump()
}

func (o *inlineOutput) Done(error) {
	o.mu.Lock()
	o.over = true
	o.mu.Unlock()
}

// pump sends until the queue is full. Finish and OnDrain may call back, so
// they are called without the lock.
func (o *inlineOutput) pump() {
	for {
		o.mu.Lock()
		if o.over || o.waiting {
			o.mu.Unlock()
			return
		}
		if len(o.sizes) == 0 {
			finish, err := o.ended, o.err
			o.over = o.over || finish
			o.mu.Unlock()
			if finish {
				o.stream.Finish(err)
			}
			return
		}
		if o.stream.Queued() > queueLimit {
			o.waiting = true
			o.mu.Unlock()
			o.stream.OnDrain(queueLimit, o.drained)
			return
		}
		size := o.sizes[0]
		o.sizes = o.sizes[1:]
		err := o.stream.Send(body(&testpb.StreamingOutputCallResponse{Payload: &testpb.Payload{Body: make([]byte, size)}}))
		o.over = o.over || err != nil
		o.mu.Unlock()
	}
}

func (o *inlineOutput) drained() {
	o.mu.Lock()
	o.waiting = false
	o.mu.Unlock()
	o.pump()
}

// inlineSum implements StreamingInputCall as an inline stream.
type inlineSum struct {
	stream *grpcserver.Stream
	sum    int32
}

func (s *inlineSum) Message(b []byte) {
	var in testpb.StreamingInputCallRequest
	if err := proto.Unmarshal(b, &in); err != nil {
		s.stream.Finish(badProto(err))
		return
	}
	s.sum += int32(len(in.GetPayload().GetBody()))
}

func (s *inlineSum) HalfClosed() {
	if s.stream.Send(body(&testpb.StreamingInputCallResponse{AggregatedPayloadSize: s.sum})) == nil {
		s.stream.Finish(nil)
	}
}

func (s *inlineSum) Done(error) {}
