package grpcserver

import (
	"encoding/binary"
	"errors"
	"io"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// registeredStream is a registered call whose client sends any number of messages. The messages are queued
// until the handler reads them. The stream's flow-control window bounds the size of that queue.
type registeredStream struct {
	stream

	// Guarded by conn.mu.
	// messages holds the unread messages with their prefixes, as on the wire. A buffer for each message would
	// take many times the memory that is charged for short ones.
	messages []byte
	endErr   error         // returned after the last message; nil while more messages may arrive
	readable chan struct{} // closed to wake the blocked handler; nil if the handler is not blocked
}

// message implements messageReceiver.
func (r *registeredStream) message(b []byte) *status.Status {
	c := r.conn
	c.mu.Lock()
	defer c.mu.Unlock()
	if r.endErr != nil {
		return nil
	}
	var prefix [prefixBytes]byte
	putPrefix(prefix[:], 0, len(b))
	r.messages = append(append(r.messages, prefix[:]...), b...)
	r.recv.unread += prefixBytes + len(b)
	r.wakeReaderLocked()
	return nil
}

func (r *registeredStream) retain() {}

// halfClosed implements messageReceiver.
func (r *registeredStream) halfClosed() *status.Status {
	c := r.conn
	c.mu.Lock()
	defer c.mu.Unlock()
	if r.endErr == nil {
		r.endErr = io.EOF
	}
	r.wakeReaderLocked()
	return nil
}

// closed implements messageReceiver.
func (r *registeredStream) closed(err error) {
	c := r.conn
	c.mu.Lock()
	defer c.mu.Unlock()
	if err == nil {
		err = errCanceled
	}
	r.endLocked(err)
}

// endLocked drops the messages that the handler has not read.
func (r *registeredStream) endLocked(err error) {
	if r.endErr == nil || errors.Is(r.endErr, io.EOF) {
		r.endErr = err
	}
	r.messages = nil
	r.recv.unread = 0
	r.wakeReaderLocked()
}

func (r *registeredStream) wakeReaderLocked() {
	if r.readable != nil {
		close(r.readable)
		r.readable = nil
	}
}

// receive waits for the next message. After the last one it returns io.EOF or a status.
func (r *registeredStream) receive() ([]byte, error) {
	c := r.conn
	for {
		c.mu.Lock()
		if len(r.messages) > 0 {
			end := prefixBytes + int(binary.BigEndian.Uint32(r.messages[1:]))
			msg := r.messages[prefixBytes:end:end]
			r.messages = r.messages[end:]
			if len(r.messages) == 0 {
				r.messages = nil
			}
			r.consumedLocked(end)
			c.unlockAndNotify()
			return msg, nil
		}
		if err := r.endErr; err != nil {
			c.mu.Unlock()
			return nil, recvError(err)
		}
		if r.readable == nil {
			r.readable = make(chan struct{})
		}
		wait := r.readable
		c.mu.Unlock()
		<-wait // closed at the latest when the stream is closed
	}
}

// recvError converts the error that ended the message queue to the error that RecvMsg returns.
func recvError(err error) error {
	if errors.Is(err, io.EOF) {
		return io.EOF
	}
	if st, ok := status.FromError(err); ok {
		return st.Err()
	}
	st := status.FromContextError(err)
	if st.Code() == codes.Unknown {
		return status.Error(codes.Internal, err.Error())
	}
	return st.Err()
}
