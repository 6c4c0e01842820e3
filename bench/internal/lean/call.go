package lean

import (
	"bytes"
	"errors"
)

// call is the Handler of a unary call.
type call struct {
	response []byte
	over     bool
	err      error
}

func (a *call) Message(_ *Stream, b []byte) { a.response = bytes.Clone(b) }

func (a *call) End(s *Stream, err error) {
	if err == nil && s.Messages() != 1 {
		err = errors.New("a unary call without exactly one response")
	}
	a.over, a.err = true, err
}

// Call sends one message and waits for the end of the call. Meanwhile it runs the Handlers
// of other streams of the connection.
func (c *Conn) Call(m Method, msg []byte) ([]byte, error) {
	a := &call{}
	c.Open(m, a, false).Send(msg, true)
	for !a.over {
		if err := c.Step(); err != nil {
			return nil, err
		}
	}
	return a.response, a.err
}

// tally is a Handler that counts the responses of a stream.
type tally struct {
	messages, bytes int
	over            bool
	err             error
}

func (t *tally) Message(*Stream, []byte) {}

func (t *tally) End(s *Stream, err error) {
	t.messages, t.bytes, t.over, t.err = s.Messages(), s.Bytes(), true, err
}

// Drain sends one message and discards the responses. It returns their number and size.
func (c *Conn) Drain(m Method, msg []byte) (messages, bytes int, err error) {
	t := &tally{}
	c.Open(m, t, true).Send(msg, true)
	for !t.over {
		if err := c.Step(); err != nil {
			return 0, 0, err
		}
	}
	return t.messages, t.bytes, t.err
}
