package etcdctl

import (
	"io"

	"google.golang.org/protobuf/proto"
)

// protobufPrinter writes the bare message, with no frame and no newline.
type protobufPrinter struct{ out io.Writer }

func (p *protobufPrinter) print(a result) error {
	message, ok := a.value().(proto.Message)
	if own, is := a.(messageResult); is {
		var err error
		if message, err = own.message(); err != nil {
			return fail(exitUnsupported, err)
		}
	} else if !ok {
		return notSupported("protobuf")
	}
	encoded, err := proto.Marshal(message)
	if err != nil {
		return fail(exitUnsupported, err)
	}
	_, err = p.out.Write(encoded)
	return err
}
